-- An empty table of flights, in one region.
CREATE TABLE flights (
    origin STRING, carrier STRING, flight INT, sched_dep TIMESTAMP(3),
    dep_delay INT, arr_delay INT, air_time INT, dest STRING, tailnum STRING, distance INT,
    PRIMARY KEY (origin, carrier, flight), TIME INDEX (sched_dep)
);
