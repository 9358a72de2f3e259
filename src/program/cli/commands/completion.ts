import { Argument, type Command, type Option } from 'commander';
import { configLeaves } from '../../../broker/config/keys.js';
import { print } from '../node-requests.js';

/**
 * Provides shell completion. The scripts know no commands: they ask `shoalmq complete` for the candidates at the
 * cursor, so an installed script never goes out of date. They offer file names if there is no candidate.
 */

const SCRIPTS = {
  bash: `_shoalmq() {
  local IFS=$'\\n'
  COMPREPLY=($(shoalmq complete -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
  [[ \${COMPREPLY[0]} != *= ]] || compopt -o nospace
}
complete -o default -F _shoalmq shoalmq`,
  zsh: `_shoalmq() {
  local -a found
  found=(\${(f)"$(shoalmq complete -- "\${(@)words[2,CURRENT]}" 2>/dev/null)"})
  (( $#found )) || { _files; return }
  compadd -S '' -- \${(M)found:#*=}
  compadd -- \${found:#*=}
}
compdef _shoalmq shoalmq`,
  fish: `function __shoalmq
  set -l before (commandline -opc)
  set -l word (commandline -ct)
  set -l found (shoalmq complete -- $before[2..-1] "$word" 2>/dev/null)
  set -q found[1]; and printf '%s\\n' $found; or __fish_complete_path "$word"
end
complete -c shoalmq -f -a '(__shoalmq)'`,
} as const;

const HELP = `
Add the line of your shell to its start file:

  source <(shoalmq completion bash)        # ~/.bashrc
  source <(shoalmq completion zsh)         # ~/.zshrc, after compinit
  shoalmq completion fish | source         # ~/.config/fish/config.fish`;

export function addCompletionCommands(program: Command): void {
  program
    .command('completion')
    .description('print a script with which a shell completes commands, options and keys')
    .addArgument(new Argument('<shell>').choices(Object.keys(SCRIPTS)))
    .addHelpText('after', HELP)
    .action((shell: keyof typeof SCRIPTS) => print(SCRIPTS[shell]));
  program.command('complete [words...]', { hidden: true }).action((words: string[]) => {
    for (const one of candidates(program, words)) print(one);
  });
}

/** Returns the completions for the last of the words after `shoalmq`. A configuration key ends with `=`. */
export function candidates(program: Command, words: readonly string[]): string[] {
  let command = program;
  let option: Option | undefined;
  let places = 0;
  for (const word of words.slice(0, -1)) {
    if (option?.required) {
      option = undefined; // This word is the option's value.
      continue;
    }
    option = command.options.find(one => one.long === word || one.short === word);
    const below = command.commands.find(one => one.name() === word);
    if (below !== undefined) [command, places] = [below, 0];
    else if (option === undefined) places++;
  }
  const typed = words.at(-1) ?? '';
  const fitting = (all: readonly string[]) => all.filter(one => one.startsWith(typed));
  if (option?.required)
    return option.long === '--set'
      ? fitting([...configLeaves().keys()].map(key => `${key}=`))
      : fitting(option.argChoices ?? []);
  const help = command.createHelp();
  if (typed.startsWith('-')) return fitting(help.visibleOptions(command).map(({ long }) => long!));
  const choices = command.registeredArguments[places]?.argChoices ?? [];
  return fitting([...help.visibleCommands(command).map(one => one.name()), ...choices]);
}
