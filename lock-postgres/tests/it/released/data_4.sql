-- What the functions of 0.2.0 stored, by pg_dump --data-only --inserts. Never adapted to a change.
DELETE FROM leasehold.meta;
INSERT INTO leasehold.claims VALUES ('11111111-1111-1111-1111-111111111111', 1799187467206657, 1799187467206657, 4799187467206657, 1799187467206657, 3000000000000000, NULL, 1, 0, 'held', true, 'held', 'reporter	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('22222222-2222-2222-2222-222222222222', 1799187467212824, 1799187467212824, 4799187467212824, 1799187467212824, 3000000000000000, NULL, 2, 3, 'held', true, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('33333333-3333-3333-3333-333333333333', 1799187467215171, 1799187467212824, 1799187477216689, 1799187467215171, 30000000, NULL, 1, 3, 'held', false, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('55555555-5555-5555-5555-555555555555', 1799187467218845, 1799187467218845, 4799187467218845, 1799187467218845, 30000000, 3000000000000000, 1, 0, 'released', true, 'hold', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('44444444-4444-4444-4444-444444444444', 1799187467221683, 1799187467206657, 1799187497221683, 1799187467221683, 30000000, NULL, 1, 0, 'waiting', true, 'held', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.clients VALUES ('leasehold_polls_0123456789abcdef', 1799187470221683);
INSERT INTO leasehold.fences VALUES ('account:7', 9, 'reader', 8, '', '2027-01-05 22:17:47.224657+00');
INSERT INTO leasehold.fences VALUES ('idle', 3, '', 3, '', '2027-01-05 22:17:47.224954+00');
INSERT INTO leasehold.meta VALUES (4, 1, '00:00:45', '1799187466740743 16425 {"claims": "16425", "system": "7727451325523253641", "timeline": "00000001"}', 0, 0, -1799187466973974, 0);
SELECT pg_catalog.setval('leasehold.flushes', 1799187467221023, true);
SELECT pg_catalog.setval('leasehold.forgotten', 1799101067225528, true);
