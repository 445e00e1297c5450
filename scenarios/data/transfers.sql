-- Each transfer is one row, so the balances always add up to 0.
CREATE TABLE transfers (id INT PRIMARY KEY, payer INT, payee INT, amount INT);
INSERT INTO transfers SELECT -value, value, value, 1 FROM generate_series(0, 9);
CREATE MATERIALIZED VIEW credits AS SELECT payee AS account, sum(amount) AS credit FROM transfers GROUP BY 1;
CREATE MATERIALIZED VIEW debits AS SELECT payer AS account, sum(amount) AS debit FROM transfers GROUP BY 1;
CREATE MATERIALIZED VIEW balance AS SELECT account, credit - debit AS balance FROM credits JOIN debits USING (account);
CREATE MATERIALIZED VIEW total AS SELECT sum(balance) AS total FROM balance;
WAIT FOR MATERIALIZED VIEW total;
