# Completes the commands of wharfie in PowerShell 7.3 or later: `wharfie completion powershell | Out-String | Invoke-Expression`.

Register-ArgumentCompleter -Native -CommandName wharfie -ScriptBlock {
    param($current, $line, $cursor)
    $elements = $line.CommandElements | Where-Object { $_.Extent.StartOffset -lt $cursor }
    $words = @($elements | Select-Object -Skip 1 | ForEach-Object { $_.ToString() })
    if ($current -eq '') {
        $words += ''
    }
    foreach ($answer in (& $elements[0].ToString() '__complete' '--' @words 2>$null)) {
        # If there are no candidates, PowerShell offers files.
        if ($answer -ne ':files') {
            $candidate, $help = $answer -split "`t", 2
            if (-not $help) {
                $help = $candidate
            }
            [System.Management.Automation.CompletionResult]::new($candidate, $candidate, 'ParameterValue', $help)
        }
    }
}
