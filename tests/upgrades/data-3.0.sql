-- A data file that was written by version 3.0.0. Never change it.
PRAGMA application_id = 1131312242;
PRAGMA user_version = 5;
BEGIN TRANSACTION;
CREATE TABLE cluster(  -- a single row
    name TEXT,
    node TEXT,  -- the node's metadata and its checksum, as JSON
    place TEXT  -- the file system and inode, which tell a copy from the original
);
INSERT INTO "cluster" VALUES('counter','[{"members":[{"id":"1ada1514-4850-81b8","address":"127.0.0.1:1"},{"id":"19a42180-9f1e-81e7","address":"127.0.0.1:2"}]},3166383708]','87551274122443516/2344485');
CREATE TABLE history(  -- one row per replica
    id INTEGER PRIMARY KEY,
    replica TEXT UNIQUE NOT NULL,
    through INTEGER NOT NULL,  -- its last saved sequence
    crc INTEGER
);
INSERT INTO "history" VALUES(1,'27cdd39a-21e4-8b98',6,1942918817);
INSERT INTO "history" VALUES(2,'56ac45a0-c9e0-8180',1,63778139);
INSERT INTO "history" VALUES(3,'b48815fa-07c6-8881',7,3784961262);
CREATE TABLE item(  -- entries, idempotency records, resets and cancellations
    history INTEGER,  -- the replica's row id, or 0 for a cancellation
    kind TEXT,
    name,  -- untyped, because a record's name can be its sequence
    sequence INTEGER,
    value TEXT,  -- JSON
    crc INTEGER,
    PRIMARY KEY(history, kind, name)
) WITHOUT ROWID;
INSERT INTO "item" VALUES(0,'cancellation','56ac45a0-c9e0-8180-8000-000000000001/27cdd39a-21e4-8b98-8000-000000000001',1,'[["56ac45a0-c9e0-8180",1],["27cdd39a-21e4-8b98",1],[["orders",5]]]',3327918767);
INSERT INTO "item" VALUES(1,'entry','café',3,'[3,-1]',1258377646);
INSERT INTO "item" VALUES(1,'entry','deleted',5,'[5,1]',1797235379);
INSERT INTO "item" VALUES(1,'entry','orders',1,'[1,5]',67440293);
INSERT INTO "item" VALUES(1,'entry','quota',6,'[6,104]',1262690273);
INSERT INTO "item" VALUES(1,'entry','visits@1d:400/20802',2,'[2,3]',2636394607);
INSERT INTO "item" VALUES(1,'key',1,1,'["27cdd39a-21e4-8b98",1,"order-1",1797336002.0728822,1797339602.0728822,[["orders",5]],false,0]',506017019);
INSERT INTO "item" VALUES(1,'reset','quota',6,'[6,{"27cdd39a-21e4-8b98":[5,4],"b48815fa-07c6-8881":[6,4]},100]',2325495479);
INSERT INTO "item" VALUES(2,'entry','orders',1,'[1,5]',1595064240);
INSERT INTO "item" VALUES(2,'key',1,1,'["56ac45a0-c9e0-8180",1,"order-1",1797336003.4534516,1797339603.4534516,[["orders",5]],false,0]',3874665232);
INSERT INTO "item" VALUES(3,'entry','café',2,'[2,-1]',849231780);
INSERT INTO "item" VALUES(3,'entry','deleted',7,'[7,1]',935270421);
INSERT INTO "item" VALUES(3,'entry','quota',3,'[3,4]',1149468084);
INSERT INTO "item" VALUES(3,'entry','tokens@1mo:60/683',6,'[6,9007199254740991]',2341745953);
INSERT INTO "item" VALUES(3,'entry','visits@1d:400/20788',5,'[5,10]',3193439167);
INSERT INTO "item" VALUES(3,'entry','visits@1d:400/20802',1,'[1,3]',2109805542);
INSERT INTO "item" VALUES(3,'reset','deleted',7,'[7,{"27cdd39a-21e4-8b98":[6,1],"b48815fa-07c6-8881":[6,1]},0]',4126922905);
COMMIT;
