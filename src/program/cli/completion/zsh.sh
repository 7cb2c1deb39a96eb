#compdef switchboard
# Completion of switchboard in zsh
_switchboard() {
    local -a lines folders others
    local line
    lines=("${(@f)$(SWITCHBOARD_COMPLETE=zsh PROGRAM -- "${(@)words[1,CURRENT]}" 2>/dev/null)}")
    for line in $lines; do
        if [[ ${line%%:*} == */ ]]; then folders+=("$line"); else others+=("$line"); fi
    done
    (( $#folders )) && _describe -V 'folder' folders -S ''
    (( $#others )) && _describe -V 'argument' others
    (( $#lines ))
}
if [[ ${funcstack[1]} == _switchboard ]]; then
    _switchboard "$@"
else
    compdef _switchboard switchboard
fi
