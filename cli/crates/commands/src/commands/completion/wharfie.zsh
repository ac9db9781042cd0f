#compdef wharfie
# Completes the commands of wharfie in zsh: `source <(wharfie completion zsh)`.

_wharfie() {
    local line
    local -a lines candidates ending
    lines=("${(@f)$("${words[1]/#\~/$HOME}" __complete -- "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null </dev/null)}")
    if [[ $lines[1] == :files ]]; then
        _files
        return
    fi
    for line in $lines; do
        # _describe expects `WORD:HELP`, with other colons escaped.
        candidates+=("${${line%%$'\t'*}//:/\\:}:${line#*$'\t'}")
    done
    # The rest of the word follows: `web=3`, `web:/etc/hosts`.
    [[ ${lines[1]%%$'\t'*} == *[=:] ]] && ending=(-S '')
    _describe -V wharfie candidates "${ending[@]}"
}

# Loaded by the first Tab, or sourced.
if [[ $funcstack[1] == _wharfie ]]; then
    _wharfie "$@"
else
    compdef _wharfie wharfie
fi
