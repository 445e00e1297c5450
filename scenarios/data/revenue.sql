-- 412 orders, and a view of their count and sum by country.
CREATE TABLE orders (id INT PRIMARY KEY, country STRING, amount INT);
COPY orders FROM 'data/orders.csv';
CREATE MATERIALIZED VIEW revenue AS
SELECT country, count(*) AS orders, sum(amount) AS total FROM orders GROUP BY country;
