import { Argument, Command } from 'commander';

/** The words that can follow a command. */
interface Position {
  /** The command's name, after those of its parents: `pgmm dev up`. */
  readonly path: string;
  readonly command: Command;
  /** The subcommands, and the choices of the arguments. */
  readonly words: readonly string[];
}

const SCRIPTS = { bash: bashScript, zsh: zshScript, fish: fishScript };

/** `pgmm completion` prints a script, so that the shell need not start Node.js for each completion. */
export function completionCommand(): Command {
  return new Command('completion')
    .description('print a script with which a shell completes commands and options')
    .addArgument(new Argument('<shell>', 'name of the shell').choices(Object.keys(SCRIPTS)))
    .action((shell: keyof typeof SCRIPTS, _, { parent }: Command) => console.log(SCRIPTS[shell](positionsOf(parent!))));
}

export function positionsOf(command: Command, path = command.name()): Position[] {
  const choices = command.registeredArguments.flatMap(({ argChoices = [] }) => argChoices);
  return [
    { path, command, words: [...command.commands.map((one) => one.name()), ...choices] },
    ...command.commands.flatMap((one) => positionsOf(one, `${path} ${one.name()}`)),
  ];
}

const optionsOf = (command: Command): Command['options'] => command.createHelp().visibleOptions(command);

/**
 * Returns statements for bash and zsh that set `offered` from the array `before` and the word `current`. An empty
 * result lets the shell complete a file name.
 */
function findWords(positions: readonly Position[]): string {
  const cases = positions.flatMap(({ path, command, words }) => [
    ...command.options
      .filter(({ required }) => required)
      .map(({ long, argChoices = [] }) => [`'${path}:${long}:'*`, argChoices] as const),
    [`'${path}:'*:-*`, optionsOf(command).map(({ long }) => long)] as const,
    [`'${path}:'*`, words] as const,
  ]);
  return `  local name=pgmm word previous offered
  for word in "\${before[@]}"; do
    case "$name $word" in ${positions.map(({ path }) => `'${path}'`).join('|')}) name="$name $word" ;; esac
    previous=$word
  done
  case "$name:$previous:$current" in
${cases.map(([pattern, words]) => `    ${pattern}) offered='${words.join(' ')}' ;;`).join('\n')}
  esac`;
}

function bashScript(positions: readonly Position[]): string {
  return `_pgmm() {
  local before=("\${COMP_WORDS[@]:0:COMP_CWORD}") current=\${COMP_WORDS[COMP_CWORD]}
${findWords(positions)}
  COMPREPLY=($(compgen -W "$offered" -- "$current"))
}
complete -o default -F _pgmm pgmm`;
}

function zshScript(positions: readonly Position[]): string {
  return `#compdef pgmm
_pgmm() {
  local before=("\${(@)words[1,CURRENT-1]}") current=$PREFIX
${findWords(positions)}
  compadd -- \${=offered} || _files
}
if [[ $funcstack[1] == _pgmm ]]; then _pgmm; else compdef _pgmm pgmm; fi`;
}

function fishScript(positions: readonly Position[]): string {
  const quoted = (text: string): string => `'${text.replaceAll(/['\\]/g, '\\$&')}'`;
  const offer = (words: readonly string[] = []): string =>
    words.length > 0 ? ` -f -a ${quoted(words.join(' '))}` : '';
  const lines = positions.flatMap(({ path, command, words }) => {
    const start = `complete -c pgmm -n '__pgmm_is ${path}'`;
    const options = optionsOf(command).map(
      (one) =>
        `${start} -l ${one.name()}${one.required ? ' -r' : ''}${offer(one.argChoices)} -d ${quoted(one.description)}`,
    );
    return words.length > 0 ? [start + offer(words), ...options] : options;
  });
  return `function __pgmm_is
  set -l name pgmm
  for word in (commandline -opc)
    contains -- "$name $word" ${positions.map(({ path }) => quoted(path)).join(' ')}; and set name "$name $word"
  end
  test "$name" = "$argv"
end
${lines.join('\n')}`;
}
