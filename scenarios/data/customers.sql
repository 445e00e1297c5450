CREATE TABLE customers (id INT PRIMARY KEY, country STRING);
CREATE TABLE orders (id INT PRIMARY KEY, customer INT, status STRING, qty INT);
INSERT INTO customers VALUES (1, 'DE'), (2, 'SE'), (3, NULL), (4, 'DE'), (5, 'US');
INSERT INTO orders VALUES
    (1, 2, 'paid', 2), (2, 2, 'open', 1), (3, 4, 'paid', 3), (4, NULL, NULL, 1), (5, 1, 'open', 5), (6, 9, 'lost', 2), (7, 1, 'open', 4);
