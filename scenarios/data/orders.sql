-- 412 orders, and a view of them.
CREATE TABLE orders (id INT PRIMARY KEY, country STRING, amount INT);
COPY orders FROM 'data/orders.csv';
CREATE MATERIALIZED VIEW revenue AS SELECT country, sum(amount) AS total FROM orders GROUP BY country;
