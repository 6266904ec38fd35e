CREATE EXTENSION citext;
CREATE ROLE reports;
CREATE TABLE products (name citext PRIMARY KEY);
INSERT INTO products VALUES ('Honey');
CREATE TABLE orders (id serial, product citext REFERENCES products);
GRANT SELECT ON products, orders TO reports;
