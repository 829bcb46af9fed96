import { Argument, Command } from 'commander';
import { print } from '../../terminal/output.ts';

/**
 * Each script passes the line up to the cursor to `quorate __complete` (complete.ts), and evaluates
 * none of it. That command prints one candidate on each line: a word, and perhaps a tab and a
 * description. The special last word `:files` asks the shell to offer file names too.
 */
const SCRIPTS = {
  // Bash shows no descriptions, so `rest` is dropped. `$2` is the word that is being completed.
  bash: `_quorate() {
  local word rest
  COMPREPLY=()
  while IFS=$'\\t' read -r word rest; do
    if [[ $word != :files ]]; then
      COMPREPLY+=("$word")
    else
      compopt -o filenames -o default 2>/dev/null
      # With no other word, bash finds the files itself.
      ((\${#COMPREPLY[@]} == 0)) || while IFS= read -r word; do COMPREPLY+=("$word"); done < <(compgen -f -- "$2")
    fi
  done < <(quorate __complete "\${COMP_LINE:0:COMP_POINT}" 2>/dev/null)
}
complete -F _quorate quorate`,

  // `(f)` splits the output into lines, `compset` skips a leading `--flag=`, and `_describe` needs
  // `word:description`. The last line completes at once if zsh has autoloaded the script as a
  // function, and otherwise registers the function.
  zsh: `#compdef quorate
_quorate() {
  local -a found
  local result=1
  found=(\${(f)"$(quorate __complete "\${words[1,CURRENT-1]} $PREFIX" 2>/dev/null)"})
  compset -P 1 '--*='
  if [[ $found[-1] == :files ]]; then
    found[-1]=()
    _files && result=0
  fi
  found=(\${found/$'\\t'/:})
  _describe quorate found && result=0
  return result
}
if [[ $funcstack[1] == _quorate ]]; then _quorate; else compdef _quorate quorate; fi`,

  // Fish replaces the whole word, so a leading `--flag=` is put back before each candidate.
  // `complete -e` erases earlier definitions, and `-f` turns off the default of offering files.
  fish: `function __quorate_complete
    set -l before (commandline -opc | string escape)
    set -l current (commandline -ct)
    set -l flag (string match -r -- '^--[^=]+=' "$current")
    for found in (quorate __complete "$before $current" 2>/dev/null)
        if test "$found" = :files
            set found (__fish_complete_path (string replace -r -- '^--[^=]+=' '' "$current"))
        end
        printf '%s\\n' "$flag"$found
    end
end
complete -c quorate -e
complete -c quorate -f -a '(__quorate_complete)'`,
};

export const command = (): Command =>
  new Command('completion')
    .description(
      'The script completes commands, flags and their values. In ~/.bashrc: eval "$(quorate completion bash)". In ~/.zshrc, after compinit: eval "$(quorate completion zsh)". In config.fish: quorate completion fish | source.',
    )
    .addArgument(new Argument('<shell>', 'your shell').choices(Object.keys(SCRIPTS)))
    .action((shell: keyof typeof SCRIPTS) => print(SCRIPTS[shell]));
