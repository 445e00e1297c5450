-- An empty table of flights, split by carrier into four regions.
CREATE TABLE flights (
    origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3),
    dep_delay INT, arr_delay INT, air_time INT, dest STRING, tailnum STRING, distance INT,
    PRIMARY KEY (origin, carrier, flight), TIME INDEX (sched_dep)
) PARTITION ON COLUMNS (carrier) (
    carrier < 'B6', carrier >= 'B6' AND carrier < 'EV', carrier >= 'EV' AND carrier < 'UA', carrier >= 'UA'
);
