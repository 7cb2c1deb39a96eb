# Completion of switchboard in fish
function __switchboard_complete
    set --local words (commandline --current-process --tokenize --cut-at-cursor) (commandline --current-token --cut-at-cursor)
    SWITCHBOARD_COMPLETE=fish PROGRAM -- $words 2>/dev/null
end
complete --command switchboard --no-files --keep-order --arguments '(__switchboard_complete)'
