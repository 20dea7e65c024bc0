-- What the functions of 264d818 stored, by pg_dump --data-only --inserts. Never adapted to a change.
INSERT INTO shop.leasehold_claims VALUES ('11111111-1111-1111-1111-111111111111', 1798714062909860, 1798714062909860, 4798714062909860, 1798714062909860, 3000000000000000, NULL, 1, 0, 'held', true, 'held', 'reporter	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO shop.leasehold_claims VALUES ('44444444-4444-4444-4444-444444444444', 1798714062911588, 1798714062909860, 1798714092911588, 1798714062911588, 30000000, NULL, 1, 0, 'waiting', true, 'held', '	some-host	4711', 'leasehold_polls_0123456789abcdef', NULL);
INSERT INTO shop.leasehold_clients VALUES ('leasehold_polls_0123456789abcdef', 1798714065911588);
INSERT INTO shop.leasehold_fences VALUES ('"shop".held', 9, '', 9, '', NULL);
INSERT INTO shop.leasehold_meta VALUES (2, 1, '00:00:45', '00000001', 0, 0, 1798714062919496, 1798714051);
SELECT pg_catalog.setval('shop.leasehold_forgotten', 0, false);
