-- A table for each kind of key.
CREATE TABLE t (k INT PRIMARY KEY, n INT, s STRING, f DOUBLE, d DECIMAL(22, 2), wide DECIMAL(23, 2), u BIGINT UNSIGNED, at TIMESTAMP(3));
CREATE TABLE kinds (s STRING, u INT UNSIGNED, b BOOLEAN, day DATE, n INT, PRIMARY KEY (s, u, b, day));
CREATE TABLE times (k INT PRIMARY KEY, at TIMESTAMP(3), n INT, TIME INDEX (at));
CREATE TABLE log (k INT PRIMARY KEY, n INT) WITH (merge_mode = append);
CREATE TABLE heap (n INT);
INSERT INTO t VALUES (1, 7, 'p', 0.5, 1.25, 2.75, 9, '2024-01-02'), (-2, NULL, 'q', 2, 0, 0, 0, NULL), (99, 0, '', 0, 0, 0, 0, NULL);
INSERT INTO kinds VALUES ('a', 1, true, '2024-02-29', 1), ('a', 1, false, '2024-02-29', 2);
INSERT INTO times VALUES (1, '2024-01-01', 1), (1, '2024-01-01 00:00:00.001', 2), (1, '2024-01-02', 3), (2, '2024-01-01', 4);
INSERT INTO log VALUES (1, 1), (1, 2), (2, 3);
INSERT INTO heap VALUES (1);
