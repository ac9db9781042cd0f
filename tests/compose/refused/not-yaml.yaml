# unexpected second `: ` on this line
a: b: c
