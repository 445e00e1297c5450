-- Lines refer to orders and parts, orders to users, and users and parts to towns. A user has one card. Visits have no key.
CREATE TABLE towns (t INT PRIMARY KEY, name STRING, f DOUBLE);
CREATE TABLE users (u INT PRIMARY KEY, t INT, age INT, nick STRING, big BIGINT, f DOUBLE);
CREATE TABLE cards (u INT PRIMARY KEY, points INT);
CREATE TABLE orders (o INT PRIMARY KEY, u INT, day INT, note STRING);
CREATE TABLE parts (p INT PRIMARY KEY, t INT, size INT);
CREATE TABLE lines (o INT, line INT, p INT, n INT, PRIMARY KEY (o, line));
CREATE TABLE visits (u INT PRIMARY KEY, page INT) WITH (merge_mode = append);
INSERT INTO towns VALUES (1, 'a', 0);
