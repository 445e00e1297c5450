-- 96 items in two regions, on 8 shelves.
CREATE TABLE stock (id INT PRIMARY KEY, shelf INT, amount INT) WITH (regions = 2);
INSERT INTO stock SELECT value, value % 8, value FROM generate_series(1, 96);
