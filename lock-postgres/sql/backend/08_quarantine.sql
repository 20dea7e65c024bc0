-- The *quarantine*, which keeps new locks from overlapping the leases that a failover has lost.
--
-- 1. `begin_quarantine` makes the server grant no lease for `meta.failover_wait`.
-- 2. Meanwhile, clients bring back their lost minimum holds with `restore_hold`.
-- 3. Afterwards, `wait_out_ttl` still refuses each request until its own TTL has passed, up to
--    `max_ttl_wait`. Holders of longer leases are told to stop by then, in `confirmation_limit`.
--
-- The parameter `quarantine` is the time that is left of step 1.

-- The longest time after a loss for which `wait_out_ttl` refuses a request.
CREATE OR REPLACE FUNCTION leasehold.max_ttl_wait() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('5 minutes') $$;

-- For how long a holder may rely on a grant or a renewal: no longer than a promoted standby would
-- wait for a lost lease. Null if there has been no standby, or if quarantines are turned off.
-- `stored` is `meta.timeline`.
--
-- This also looks for a new standby, since that could miss the very batch that asks.
CREATE OR REPLACE FUNCTION leasehold.confirmation_limit(stored text, failover_wait bigint)
RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF leasehold.history(stored) -> 'had_standby' IS NULL THEN
        IF NOT leasehold.sees_standby() THEN RETURN NULL; END IF;
        PERFORM leasehold.note_standby();
    END IF;
    RETURN CASE WHEN failover_wait > 0 THEN greatest(failover_wait, leasehold.max_ttl_wait()) END;
END $$;

-- Checks a changed `origin`, stores the new one, and begins a quarantine if leases may be lost.
-- `old_timeline` is the `meta.timeline` that the caller has read.
CREATE OR REPLACE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    token_jump CONSTANT bigint := leasehold.micros('1 minute');
    settings leasehold.meta;
    known jsonb;   -- the stored `history`
    present jsonb; -- the fields of that history as they are now
    cause text;
    began bigint;  -- the start of the quarantine; null if there is none
BEGIN
    -- During an upgrade, `apply` of an earlier version calls this although nothing has changed.
    IF starts_with(old_timeline, leasehold.origin()) THEN RETURN; END IF;

    -- Lock the settings, and check again, since another call may have been faster.
    PERFORM leasehold.merge_settings();
    SELECT * INTO settings FROM leasehold.meta FOR UPDATE;
    IF starts_with(settings.timeline, leasehold.origin()) THEN RETURN; END IF;

    known := leasehold.history(settings.timeline);
    present := jsonb_build_object(
        'timeline', leasehold.unless_hidden('timeline'),
        'system', leasehold.unless_hidden('system'),
        'claims', 'leasehold.claims'::regclass::oid);
    cause := leasehold.cause_of_loss(known, present);
    -- The standby of another cluster says nothing about this one.
    IF known ->> 'system' <> present ->> 'system' THEN known := known - 'had_standby'; END IF;

    IF cause IS NOT NULL AND settings.failover_wait > '0' THEN
        -- After a failover, the time since this server became the primary counts as waited. A copy
        -- may have run beside the old server, so its time does not count. A promoted server is a
        -- copy if it had a recovery target, or has streamed from no primary.
        began := leasehold.clock() - CASE WHEN cause = 'recovery'
                OR cause = 'promotion' AND leasehold.unless_hidden('received') IS NOT NULL
                    AND leasehold.unless_hidden('target') IS NULL
            THEN leasehold.micros(leasehold.primary_for()) ELSE 0 END;
        -- `swept` is the last sweep that is known to precede the loss; see `restore_hold`.
        present := present || jsonb_build_object('cause', cause, 'began', began, 'swept', CASE
            WHEN known ->> 'pending' IS NOT NULL THEN 0 -- the claims were replaced since
            WHEN settings.closed_until > began THEN coalesce((known ->> 'swept')::bigint, 0)
            ELSE settings.swept END);
    END IF;
    UPDATE leasehold.meta
    SET timeline = leasehold.origin() || ((known - 'pending') || present)::text,
        closed_until = greatest(closed_until, began + leasehold.micros(failover_wait));

    -- Tokens jump ahead, in case this server's clock is behind that of the old one. Waiters must
    -- queue again, to draw such tokens.
    IF cause IS NOT NULL THEN
        UPDATE leasehold.meta SET floor = token_jump
            + greatest(floor, leasehold.clock(), (SELECT max(token) FROM leasehold.claims));
        UPDATE leasehold.claims SET open = false, ttl = 0, ends = leasehold.clock()
        WHERE open AND state IN ('waiting', 'offered');
    END IF;
    PERFORM leasehold.note_standby();
END $$;

-- The last quarantine. All is null if an operator has ended it by setting `closed_until` to 0.
CREATE OR REPLACE FUNCTION leasehold.last_loss(OUT cause text, OUT began bigint, OUT swept bigint)
LANGUAGE sql STABLE AS $$
    SELECT known ->> 'cause', (known ->> 'began')::bigint, (known ->> 'swept')::bigint
    FROM leasehold.settings(), leasehold.history(timeline) AS known WHERE closed_until > 0
$$;

-- Refuses a request until its own TTL has passed since the loss, because a lost lease on its key
-- probably had the same TTL. If the request may go ahead, `result.answer` is null.
--
-- A refused request takes no place in the queue, where it would block those with shorter TTLs. The
-- response still says `kept`, since a new place would make the client's other waiters all ask
-- again.
CREATE OR REPLACE FUNCTION leasehold.wait_out_ttl(request leasehold.op, now bigint,
    quarantine bigint, present text, OUT result leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    wait bigint := least(request.ttl, leasehold.max_ttl_wait());
    remaining bigint := (leasehold.last_loss()).began + wait - now;
    head leasehold.head;
BEGIN
    IF remaining > quarantine AND NOT EXISTS (SELECT FROM leasehold.claims
        WHERE id = request.id AND key = request.keys[1] AND open AND ends > now)
    THEN
        -- The request may be a poll on behalf of its client's waiters with shorter TTLs.
        head := leasehold.advance(request.keys[1], now, quarantine, NULL, present);
        result.messages := head.messages || head.reminders;
        result.answer := json_build_object('held', json_build_object(
            'reason', 'quarantine', 'kept', true, 'retry_after', remaining));
    END IF;
END $$;

-- Stores the rest of a minimum hold again, if the last failover has lost its grant or its release.
-- This only blocks the key, and grants nothing. The client knows that the hold was stored at
-- `stored_at`, and says whether it has released the lease.
CREATE OR REPLACE FUNCTION leasehold.restore_hold(request leasehold.op, now bigint,
    quarantine bigint, stored_at bigint, is_released boolean, OUT result leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    own_key text := request.keys[1];
    found_state leasehold.state;
    is_lost boolean;
    head leasehold.head;
BEGIN
    SELECT state INTO found_state FROM leasehold.claims WHERE id = request.id AND key = own_key;
    is_lost := quarantine > 0 AND CASE
        -- If this server has replicated a later sweep, it had the claim too. A claim that is
        -- missing then was revoked and deleted, rather than lost.
        WHEN found_state IS NULL
            THEN stored_at > (leasehold.last_loss()).swept - leasehold.sweep_margin()
        WHEN found_state = 'held' THEN is_released
        ELSE found_state <> 'released' END;
    result := (json_build_object('done', is_lost IS TRUE), is_lost, NULL::text[]);
    IF is_lost IS NOT TRUE THEN RETURN; END IF;

    -- The hold gets a new token, and must come before all waiters. So those must queue again.
    UPDATE leasehold.claims SET open = false, ttl = 0, ends = now
    WHERE key = own_key AND open AND token > 0 AND (state = 'waiting' OR id = request.id);
    head := leasehold.advance(own_key, now, quarantine);
    PERFORM leasehold.claim(request, now, greatest(now, head.closed + 1, head.last + 1), head.low,
        head.older, false);
    UPDATE leasehold.claims SET state = 'released', ends = now + hold
    WHERE id = request.id AND key = own_key;
END $$;

-- The response to a health check. `with_cause` is ignored, but `apply` of version 4 still passes it
-- during an upgrade.
CREATE OR REPLACE FUNCTION leasehold.health(now bigint, quarantine bigint, with_cause boolean)
RETURNS json LANGUAGE plpgsql AS $$
DECLARE loss record;
BEGIN
    SELECT * INTO loss FROM leasehold.last_loss();
    IF loss.cause IS NOT NULL THEN
        RETURN json_build_object('failover', json_build_object('quarantine', quarantine,
            'cause', loss.cause, 'elapsed', greatest(now - loss.began, 0),
            'max_ttl_wait', leasehold.max_ttl_wait()));
    END IF;
    RETURN json_build_object('quarantine', quarantine);
END $$;

