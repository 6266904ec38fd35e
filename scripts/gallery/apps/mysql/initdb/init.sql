CREATE TABLE orders (id serial, placed datetime DEFAULT now());
CREATE TABLE log (id bigint);
CREATE TRIGGER logs AFTER INSERT ON orders FOR EACH ROW INSERT INTO log VALUES (NEW.id);
CREATE VIEW logged AS SELECT id, CONVERT_TZ(placed, 'UTC', 'Europe/Berlin') AS placed FROM orders JOIN log USING (id);
CREATE PROCEDURE place_order() INSERT INTO orders VALUES ();

CREATE ROLE readers;
GRANT SELECT ON logged TO readers;
CREATE USER reports IDENTIFIED BY 'known-to-reports' DEFAULT ROLE readers;
