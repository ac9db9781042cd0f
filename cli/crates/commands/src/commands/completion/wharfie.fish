# Completes the commands of wharfie in fish: `wharfie completion fish | source`.

function __wharfie_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l lines ($words[1] __complete -- $words[2..-1] "$current" 2>/dev/null </dev/null)
    if test "$lines[1]" = :files
        __fish_complete_path "$current"
        return
    end
    for line in $lines
        printf '%s\n' $line
    end
end

complete -c wharfie -f -k -a '(__wharfie_complete)'
