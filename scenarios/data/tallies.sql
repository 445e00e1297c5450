-- 96 rows in four groups, in one region.
CREATE TABLE t (k INT PRIMARY KEY, g INT, n INT);
INSERT INTO t SELECT value, value % 4, 1 FROM generate_series(1, 96);
