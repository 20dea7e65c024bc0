-- What the functions of a7b9c8e stored, by pg_dump --data-only --inserts. Never adapted to a change.
DELETE FROM leasehold.meta;
INSERT INTO leasehold.claims VALUES ('11111111-1111-1111-1111-111111111111', 1798780105071264, 1798780105071264, 4798780105071264, 1798780105071264, 3000000000000000, NULL, 1, 0, 'held', true, 'held', 'reporter	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('22222222-2222-2222-2222-222222222222', 1798780105080133, 1798780105080133, 4798780105080133, 1798780105080133, 3000000000000000, NULL, 2, 3, 'held', true, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('33333333-3333-3333-3333-333333333333', 1798780105091824, 1798780105080133, 1798780115114775, 1798780105091824, 30000000, NULL, 1, 3, 'held', false, 'pool', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('44444444-4444-4444-4444-444444444444', 1798780105132363, 1798780105071264, 1798780135132363, 1798780105132363, 30000000, NULL, 1, 0, 'waiting', true, 'held', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('55555555-5555-5555-5555-555555555555', 1798780105144190, 1798780105144190, 1798780105172413, 1798780105144190, 0, NULL, 1, 0, 'held', false, 'lapsed', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.claims VALUES ('66666666-6666-6666-6666-666666666666', 1798780105172413, 1798780105172413, 1798780135172413, 1798780105172413, 30000000, NULL, 1, 0, 'held', true, 'lapsed', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO leasehold.clients VALUES ('leasehold_polls_0123456789abcdef', 1798780108091824);
INSERT INTO leasehold.fences VALUES ('account:7', 9, 'reader', 8, '', '2027-01-01 05:12:21.154301+00');
INSERT INTO leasehold.fences VALUES ('idle', 3, '', 3, '', '2027-01-01 05:13:26.130248+00');
INSERT INTO leasehold.meta VALUES (3, 1, '00:00:45', '00000001', 0, 0, -1798780104349760, 0);
SELECT pg_catalog.setval('leasehold.flushes', 1798780105173159, true);
SELECT pg_catalog.setval('leasehold.forgotten', 1798694006130416, true);
