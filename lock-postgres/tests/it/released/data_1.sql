-- What f339d2c stored, by pg_dump --data-only --inserts. Never adapted to a change.
DELETE FROM leasehold.meta;
INSERT INTO leasehold.claims VALUES ('11111111-1111-1111-1111-111111111111', 1798271525971855, 1798271525971855, 4798271525971855, 1798271525971855, 3000000000000000, NULL, 1, 0, 'held', true, 'held', 'reporter	some-host	4711', 'leasehold_polls_0123456789abcdef');
INSERT INTO leasehold.claims VALUES ('22222222-2222-2222-2222-222222222222', 1798271525980491, 1798271525980491, 4798271525980491, 1798271525980491, 3000000000000000, NULL, 2, 3, 'held', true, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef');
INSERT INTO leasehold.claims VALUES ('33333333-3333-3333-3333-333333333333', 1798271525980963, 1798271525980491, 1798271535981775, 1798271525980963, 30000000, NULL, 1, 3, 'held', false, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef');
INSERT INTO leasehold.claims VALUES ('44444444-4444-4444-4444-444444444444', 1798271525983079, 1798271525971855, 1798271528983079, 1798271525983079, 30000000, NULL, 1, 0, 'waiting', true, 'held', '	some-host	4711', 'leasehold_polls_0123456789abcdef');
INSERT INTO leasehold.fences VALUES ('account:7', 9, 'reader', 8, '', '2026-12-26 07:52:05.916178+00');
INSERT INTO leasehold.fences VALUES ('idle', 3, '', 3, '', NULL);
INSERT INTO leasehold.meta VALUES (1, 1, '00:00:45', '00000001', 0, 0, 0);
SELECT pg_catalog.setval('leasehold.forgotten', 2, true);
