-- The *quarantine*, which keeps new locks from overlapping the leases that a failover has lost.
--
-- 1. `begin_quarantine` makes the server grant no lease for `meta.failover_wait`.
-- 2. Meanwhile, clients bring back their lost minimum holds with `restore_hold`.
-- 3. Afterwards, `wait_out_ttl` still refuses each request until its own TTL has passed, up to
--    `max_ttl_wait`. Holders of longer leases are told to stop by then, in `confirmation_limit`.
--
-- The parameter `quarantine` is the time that is left of step 1. The column `meta.timeline` has the
-- *stored history*: the server's `origin`, and then a JSON object. 07_failover.sql explains both.

-- The longest time after a loss for which `wait_out_ttl` refuses a request.
CREATE OR REPLACE FUNCTION leasehold.max_ttl_wait() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('5 minutes') $$;

-- For how long a holder may rely on a grant or a renewal: no longer than a promoted standby would
-- wait for a lost lease. Null if there has been no standby, or if quarantines are turned off.
--
-- `stored` is the stored history. A new standby counts too, since it could miss this very batch.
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
-- `old_timeline` is the stored history that the caller has read.
CREATE OR REPLACE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    token_jump CONSTANT bigint := leasehold.micros('1 minute');
    settings leasehold.meta;
    known jsonb;    -- the JSON object of the stored history
    observed jsonb; -- its fields as they are now
    cause text;
    is_true_failover boolean;
    began bigint;   -- the start of the quarantine; null if there is none
    last_safe_sweep bigint; -- the last sweep that certainly precedes the loss, or 0
BEGIN
    -- During an upgrade, `apply` of an earlier version calls this although nothing has changed.
    IF starts_with(old_timeline, leasehold.origin()) THEN RETURN; END IF;

    -- Lock the settings, and check again, since another call may have been faster.
    PERFORM leasehold.merge_settings();
    SELECT * INTO settings FROM leasehold.meta FOR UPDATE;
    IF starts_with(settings.timeline, leasehold.origin()) THEN RETURN; END IF;

    known := leasehold.history(settings.timeline);
    observed := jsonb_build_object(
        'timeline', leasehold.unless_hidden('timeline'),
        'system', leasehold.unless_hidden('system'),
        'claims', 'leasehold.claims'::regclass::oid);
    cause := leasehold.cause_of_loss(known, observed);
    -- The standby of another cluster says nothing about this one.
    IF known ->> 'system' <> observed ->> 'system' THEN known := known - 'had_standby'; END IF;

    IF cause IS NOT NULL AND settings.failover_wait > '0' THEN
        -- A promoted server that has streamed from no primary, or had a recovery target, is a
        -- copy, which may have run beside the old server.
        IF cause = 'promotion' THEN
            is_true_failover := leasehold.unless_hidden('received') IS NOT NULL
                AND leasehold.unless_hidden('target') IS NULL;
        ELSE
            is_true_failover := cause = 'recovery';
        END IF;
        began := leasehold.clock();
        IF is_true_failover THEN -- the time since this server became the primary counts as waited
            began := began - leasehold.micros(leasehold.primary_for());
        END IF;

        IF known ->> 'pending' IS NOT NULL THEN -- the claims were replaced after all sweeps
            last_safe_sweep := 0;
        ELSIF settings.closed_until > began THEN -- the previous quarantine had not ended
            last_safe_sweep := coalesce((known ->> 'swept')::bigint, 0);
        ELSE
            last_safe_sweep := settings.swept;
        END IF;
        observed := observed
            || jsonb_build_object('cause', cause, 'began', began, 'swept', last_safe_sweep);
    END IF;
    UPDATE leasehold.meta
    SET timeline = leasehold.origin() || ((known - 'pending') || observed)::text,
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
    calling_client ALIAS FOR present;
    wait bigint := least(request.ttl, leasehold.max_ttl_wait());
    remaining bigint := (leasehold.last_loss()).began + wait - now;
    head leasehold.head;
BEGIN
    IF remaining > quarantine AND NOT EXISTS (SELECT FROM leasehold.claims
        WHERE id = request.id AND key = request.keys[1] AND open AND ends > now)
    THEN
        -- The request may be a poll on behalf of its client's waiters with shorter TTLs.
        head := leasehold.advance(request.keys[1], now, quarantine, present => calling_client);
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
    min_token bigint;
    head leasehold.head;
BEGIN
    SELECT state INTO found_state FROM leasehold.claims WHERE id = request.id AND key = own_key;
    is_lost := quarantine > 0 AND coalesce(CASE
        -- If this server has replicated a later sweep, it had the claim too. A claim that is
        -- missing then was revoked and deleted, rather than lost.
        WHEN found_state IS NULL
            THEN stored_at > (leasehold.last_loss()).swept - leasehold.sweep_margin()
        WHEN found_state = 'held' THEN is_released
        ELSE found_state <> 'released' END, false);
    result.answer := json_build_object('done', is_lost);
    result.durable := is_lost;
    IF NOT is_lost THEN RETURN; END IF;

    -- The hold gets a new token, and must come before all waiters. So those must queue again.
    UPDATE leasehold.claims SET open = false, ttl = 0, ends = now
    WHERE key = own_key AND open AND token > 0 AND (state = 'waiting' OR id = request.id);
    head := leasehold.advance(own_key, now, quarantine);
    min_token := greatest(now, head.closed + 1, head.last + 1);
    PERFORM leasehold.claim(request, now, min_token, head.low, head.older, waits => false);
    UPDATE leasehold.claims SET state = 'released', ends = now + hold
    WHERE id = request.id AND key = own_key;
END $$;

