-- A data file that was written by version 2.0.0, and whose rows 2.1.0 kept when upgrading it.
PRAGMA application_id = 1131312242;
PRAGMA user_version = 5;
BEGIN TRANSACTION;
CREATE TABLE cluster(name TEXT, node TEXT, place TEXT);
INSERT INTO "cluster" VALUES('test','','3880878840726070025/2146574');
CREATE TABLE history(
    id INTEGER PRIMARY KEY, replica TEXT UNIQUE NOT NULL, through INTEGER NOT NULL, crc INTEGER
);
INSERT INTO "history" VALUES(1,'11111111-0000-8000',5,4109297089);
INSERT INTO "history" VALUES(2,'22222222-0000-8000',4,1163737961);
CREATE TABLE item(
    history INTEGER, kind TEXT, name, sequence INTEGER, value TEXT, crc INTEGER,
    PRIMARY KEY(history, kind, name)
) WITHOUT ROWID;
INSERT INTO "item" VALUES(0,'cancellation','22222222-0000-8000-8000-000000000002/11111111-0000-8000-8000-000000000002',1,'[["22222222-0000-8000",2],["11111111-0000-8000",2],[["\u00fc",1],["w@1h:60/277777",2]]]',794093397);
INSERT INTO "item" VALUES(1,'entry','deleted',5,'[5,0]',3550725590);
INSERT INTO "item" VALUES(1,'entry','quota',4,'[4,6]',3799096593);
INSERT INTO "item" VALUES(1,'entry','w@1h:60/277777',2,'[2,2]',1095284290);
INSERT INTO "item" VALUES(1,'entry','ü',1,'[1,1]',2061914179);
INSERT INTO "item" VALUES(1,'key',2,2,'["11111111-0000-8000",2,"key",1000000000.0,1000003600.0,[["\u00fc",1],["w@1h:60/277777",2]],false]',1994777922);
INSERT INTO "item" VALUES(1,'reset','deleted',5,'[5,{}]',759563301);
INSERT INTO "item" VALUES(1,'reset','quota',4,'[4,{"11111111-0000-8000":[3,1]}]',1655063939);
INSERT INTO "item" VALUES(2,'entry','quota',4,'[4,7]',2480075467);
INSERT INTO "item" VALUES(2,'entry','w@1h:60/277777',2,'[2,2]',2717975008);
INSERT INTO "item" VALUES(2,'entry','ü',1,'[1,1]',3756931887);
INSERT INTO "item" VALUES(2,'key',2,2,'["22222222-0000-8000",2,"key",1000000000.0,1000003600.0,[["\u00fc",1],["w@1h:60/277777",2]],false]',3151890265);
INSERT INTO "item" VALUES(2,'reset','quota',4,'[4,{"22222222-0000-8000":[3,1]}]',487156966);
COMMIT;
