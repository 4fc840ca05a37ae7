-- A data file that was written by version 2.1.0. Never change it.
PRAGMA application_id = 1131312242;
PRAGMA user_version = 5;
BEGIN TRANSACTION;
CREATE TABLE cluster(  -- a single row
    name TEXT,
    node TEXT,  -- the node's metadata and its checksum, as JSON
    place TEXT  -- the file system and inode, which tell a copy from the original
);
INSERT INTO "cluster" VALUES('counter','[{"members":[{"id":"b5ceda7e-08c3-829b","address":"127.0.0.1:1","incarnation":4611686018427387903,"state":3,"down_s":0},{"id":"aa51960d-8294-8bb7","address":"127.0.0.1:2","incarnation":0,"state":2,"down_s":0}],"horizon":1797336000.0},3053356342]','87551274122443516/2344486');
CREATE TABLE history(  -- one row per replica
    id INTEGER PRIMARY KEY,
    replica TEXT UNIQUE NOT NULL,
    through INTEGER NOT NULL,  -- its last saved sequence
    crc INTEGER
);
INSERT INTO "history" VALUES(1,'82e60dd8-7527-806b',6,1783206544);
INSERT INTO "history" VALUES(2,'2627dd88-c79b-85ad',1,291878246);
INSERT INTO "history" VALUES(3,'689c65c1-3c6f-870d',7,3514341116);
CREATE TABLE item(  -- entries, idempotency records, resets and cancellations
    history INTEGER,  -- the replica's row id, or 0 for a cancellation
    kind TEXT,
    name,  -- untyped, because a record's name can be its sequence
    sequence INTEGER,
    value TEXT,  -- JSON
    crc INTEGER,
    PRIMARY KEY(history, kind, name)
) WITHOUT ROWID;
INSERT INTO "item" VALUES(0,'cancellation','82e60dd8-7527-806b-8000-000000000001/2627dd88-c79b-85ad-8000-000000000001',1,'[["82e60dd8-7527-806b",1],["2627dd88-c79b-85ad",1],[["orders",5]]]',2428717716);
INSERT INTO "item" VALUES(1,'entry','café',3,'[3,-1]',1258377646);
INSERT INTO "item" VALUES(1,'entry','deleted',5,'[5,1]',1797235379);
INSERT INTO "item" VALUES(1,'entry','orders',1,'[1,5]',67440293);
INSERT INTO "item" VALUES(1,'entry','quota',6,'[6,104]',1262690273);
INSERT INTO "item" VALUES(1,'entry','visits@1d:400/20802',2,'[2,3]',2636394607);
INSERT INTO "item" VALUES(1,'key',1,1,'["82e60dd8-7527-806b",1,"order-1",1797336009.0552068,1797339609.0552068,[["orders",5]],false,0]',185913915);
INSERT INTO "item" VALUES(1,'reset','quota',6,'[6,{"82e60dd8-7527-806b":[5,4],"689c65c1-3c6f-870d":[6,4]},100]',3672673935);
INSERT INTO "item" VALUES(2,'entry','orders',1,'[1,5]',1595064240);
INSERT INTO "item" VALUES(2,'key',1,1,'["2627dd88-c79b-85ad",1,"order-1",1797336009.0636764,1797339609.0636764,[["orders",5]],false,0]',2178219376);
INSERT INTO "item" VALUES(3,'entry','café',2,'[2,-1]',849231780);
INSERT INTO "item" VALUES(3,'entry','deleted',7,'[7,1]',935270421);
INSERT INTO "item" VALUES(3,'entry','quota',3,'[3,4]',1149468084);
INSERT INTO "item" VALUES(3,'entry','tokens@1mo:60/683',6,'[6,9007199254740991]',2341745953);
INSERT INTO "item" VALUES(3,'entry','visits@1d:400/20788',5,'[5,10]',3193439167);
INSERT INTO "item" VALUES(3,'entry','visits@1d:400/20802',1,'[1,3]',2109805542);
INSERT INTO "item" VALUES(3,'reset','deleted',7,'[7,{"82e60dd8-7527-806b":[6,1],"689c65c1-3c6f-870d":[6,1]},0]',2239373789);
COMMIT;
