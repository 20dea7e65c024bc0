-- What the functions of 0.2.0 stored, by pg_dump --data-only --inserts. Never adapted to a change.
DELETE FROM leasehold.meta;
INSERT INTO leasehold.claims VALUES ('11111111-1111-1111-1111-111111111111', 1799183607950762, 1799183607950762, 4799183607950762, 1799183607950762, 3000000000000000, NULL, 1, 0, 'held', true, 'held', 'reporter	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('22222222-2222-2222-2222-222222222222', 1799183607956465, 1799183607956465, 4799183607956465, 1799183607956465, 3000000000000000, NULL, 2, 3, 'held', true, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('33333333-3333-3333-3333-333333333333', 1799183607960683, 1799183607956465, 1799183617968906, 1799183607960683, 30000000, NULL, 1, 3, 'held', false, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('55555555-5555-5555-5555-555555555555', 1799183607972305, 1799183607972305, 4799183607972305, 1799183607972305, 30000000, 3000000000000000, 1, 0, 'released', true, 'hold', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('44444444-4444-4444-4444-444444444444', 1799183607980410, 1799183607950762, 1799183637980410, 1799183607980410, 30000000, NULL, 1, 0, 'waiting', true, 'held', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.clients VALUES ('leasehold_polls_0123456789abcdef', 1799183610980410);
INSERT INTO leasehold.fences VALUES ('account:7', 9, 'reader', 8, '', '2027-01-05 21:13:27.983244+00');
INSERT INTO leasehold.fences VALUES ('idle', 3, '', 3, '', '2027-01-05 21:13:27.9835+00');
INSERT INTO leasehold.meta VALUES (4, 1, '00:00:45', '1799183607485348 16425 {"claims": "16425", "system": "7727434750262823592", "timeline": "00000001"}', 0, 0, -1799183607698330, 0);
SELECT pg_catalog.setval('leasehold.flushes', 1799183607976920, true);
SELECT pg_catalog.setval('leasehold.forgotten', 1799097207984255, true);
