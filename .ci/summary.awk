# The closing lines of `./test`, from the output of the test runners.
#
# An ignored case of the conformance suite (`g1_...`) needs a capability that its backend does not
# declare, so it can never run there. Any other ignored test is skipped, unless a step ran it.
#
# The variable `linearizability` is the part of a test's name that precedes the backend it checks.

# A case that found at run time that it does not apply. The runner counts it as passed.
/not applicable: g[0-9]+_/ {
    not_applicable++
    passed--
    next
}

/^test result:/ {
    for (i = 2; i <= NF; i++) {
        if ($i ~ /^passed/) passed += $(i - 1)
        if ($i ~ /^failed/) failed += $(i - 1)
    }
    next
}

/^test .* \.\.\. / {
    name = verdict = $0
    sub(/ \.\.\. .*/, "", name)
    sub(/^.* \.\.\. /, "", verdict)
    if (verdict !~ /^ignored/) {
        ran[name] = 1
        if (verdict ~ /^FAILED/) failures = failures "  " substr(name, 6) "\n"
        if (verdict ~ /^(ok|FAILED)/ && split(name, parts, linearizability) == 2) {
            gsub(/_/, " ", parts[2])
            checks = checks "linearizability " parts[2] ": " verdict "\n"
        }
    } else if (name ~ /( |::)g[0-9]+_[^:]*$/) {
        not_applicable++
    } else {
        sub(/^ignored(, )?/, "", verdict)
        ignored[name] = verdict == "" ? "no reason given" : verdict
    }
}

END {
    for (name in ignored) {
        if (name in ran) continue
        skipped++
        reasons[ignored[name]]++
    }
    printf "%s", checks
    if (not_applicable) {
        printf "not applicable: %d conformance cases need what their backend or fixture lacks\n",
            not_applicable
    }
    if (skipped) print "skipped:"
    for (reason in reasons) printf "  %d %s\n", reasons[reason], reason
    if (failures) printf "failed:\n%s", failures
    printf "tests: %d passed, %d failed, %d skipped\n", passed, failed, skipped
}
