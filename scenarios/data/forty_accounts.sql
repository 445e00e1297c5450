CREATE TABLE accounts (id INT PRIMARY KEY, email STRING, logins INT);
INSERT INTO accounts SELECT value, 'user' || value, 0 FROM generate_series(1, 40);
