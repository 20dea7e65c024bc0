# The last lines of each step that failed, from the output of `./test`, without those that say that something went well.

BEGIN { most = 80 }

/^== [a-z_]+$/ {
    count = 0
    next
}

/^== [a-z_]+: FAILED, / {
    printf "\nthe last lines of the step %s\n", $2
    for (i = count > most ? count - most : 0; i < count; i++) print "  " lines[i]
    next
}

/^ *(Checking|Compiling|Downloaded|Downloading|Finished|Running|Doc-tests) / { next }
/^(running [0-9]+ tests?|test .* \.\.\. (ok|ignored.*)|test result: ok\..*| *[0-9]+ s  .* passed)?$/ { next }
/not applicable: g[0-9]+_/ { next }

{ lines[count++] = $0 }
