# Completion of switchboard in bash
_switchboard() {
    # Bash splits words at : and =, also those in a URL. What stands together on the line is one word.
    local rest=${COMP_LINE:0:COMP_POINT} words=() i part word candidate
    for ((i = 0; i <= COMP_CWORD; i++)); do
        if [[ $i -eq 0 || $rest == [[:space:]]* ]]; then
            rest=${rest#"${rest%%[![:space:]]*}"}
            words+=("")
        fi
        part=${COMP_WORDS[i]}
        [[ $i -eq $COMP_CWORD ]] && part=$rest
        words[${#words[@]} - 1]+=$part
        rest=${rest#"$part"}
    done
    word=${words[${#words[@]} - 1]}
    COMPREPLY=()
    while IFS= read -r candidate; do
        COMPREPLY+=("${candidate#"${word%"$2"}"}")
    done < <(SWITCHBOARD_COMPLETE=bash PROGRAM -- "${words[@]}" 2>/dev/null)
    if [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == */ ]]; then
        compopt -o nospace 2>/dev/null
    fi
}
complete -o bashdefault -o nosort -F _switchboard switchboard 2>/dev/null ||
    complete -o bashdefault -F _switchboard switchboard
