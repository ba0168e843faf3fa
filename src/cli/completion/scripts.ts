// The completion scripts. Each has the table of `table.ts` as a function, and looks the typed words
// up in that table. Only the names of profiles need a start of `kommander`; no cluster is ever
// asked.

import type { Command } from 'commander';
import { posixWord } from '../../base/shell-word.ts';
import { type Offer, offersOf } from './table.ts';

export const completionScripts = { bash: bashScript, zsh: zshScript, fish: fishScript } as const;

function bashScript(program: Command): string {
  return `${sharedFunctions(program, ([word]) => word)}
_kommander() {
  local kind items item current=$2
  COMPREPLY=()
  _kommander_find "\${COMP_WORDS[@]:1:COMP_CWORD-1}" || return 0
  case $kind in
    files) compopt -o default 2>/dev/null ;;
    directories) compopt -o dirnames 2>/dev/null ;;
    profiles)
      while IFS= read -r item; do items+=("$(printf %q "$item")"); done < <(kommander profiles --names 2>/dev/null) ;;
  esac
  for item in "\${items[@]}"; do
    if [[ $item == "$current"* ]]; then COMPREPLY+=("$item"); fi
  done
}
complete -F _kommander kommander
`;
}

function zshScript(program: Command): string {
  return `#compdef kommander
${sharedFunctions(program, ([word, help]) => word.replaceAll(':', '\\:') + (help && `:${help}`))}
_kommander() {
  local kind current=$PREFIX
  local -a items typed=(\${words[2,CURRENT-1]})
  if compset -P 1 '--*='; then typed+=(\${current%%=*}); fi
  _kommander_find $typed || return
  case $kind in
    files) _files ;;
    directories) _files -/ ;;
    profiles) compadd -- \${(f)"$(kommander profiles --names 2>/dev/null)"} ;;
    words) _describe kommander items ;;
  esac
}
if [[ $funcstack[1] == _kommander ]]; then
  _kommander "$@"
else
  (( $+functions[compdef] )) || { autoload -Uz compinit && compinit; }
  compdef _kommander kommander
fi
`;
}

/**
 * The shell functions that bash and zsh share. They set the variables `kind` and `items` of their
 * caller. Bash makes a word of the `=` in `--output=json`.
 */
function sharedFunctions(
  program: Command,
  itemOf: (word: Offer['words'][number]) => string,
): string {
  const cases = casesOf(
    program,
    ({ kind, words }) => `kind=${kind}; items=(${words.map(itemOf).map(posixWord).join(' ')})`,
  );
  return `_kommander_offer() {
  case $1 in
${cases.map(({ places, body }) => `    ${places.map(posixWord).join('|')})\n      ${body} ;;`).join('\n')}
    *) return 1 ;;
  esac
}
_kommander_find() {
  local place=kommander option= word
  for word in "$@"; do
    if [[ $word == '=' || $word == - ]]; then continue
    elif [[ -n $option ]]; then option=
    elif [[ $word == -- ]]; then _kommander_offer "$place"; return
    elif ! _kommander_offer "$place $word"; then continue
    elif [[ $word == -* ]]; then option=" $word"
    else place="$place $word"
    fi
  done
  if [[ -z $option && $current == -* ]]; then option=' -'; fi
  _kommander_offer "$place$option"
}`;
}

function fishScript(program: Command): string {
  // Unlike other shells, fish has escapes within single quotes.
  const quoted = (text: string): string => `'${text.replaceAll(/['\\]/g, '\\$&')}'`;
  const cases = casesOf(program, ({ kind, words }) =>
    [kind, ...words.map((word) => word.map(quoted).join('\\t'))].join(' '),
  );
  return `function __kommander_offer
  switch $argv[1]
${cases.map(({ places, body }) => `    case ${places.map(quoted).join(' ')}\n      printf '%s\\n' ${body}`).join('\n')}
    case '*'
      return 1
  end
end
function __kommander
  set -l typed (commandline -opc)
  set -l current (commandline -ct)
  set -l prefix (string match -r -- '^--[^=]+=' "$current")
  set -a typed (string trim -r -c = -- "$prefix" | string match -r '.+')
  set current (string replace -r -- '^--[^=]+=' '' "$current")
  set -l place kommander
  set -l option
  for word in $typed[2..]
    if set -q option[1]
      set option
    else if test "$word" = --
      break
    else if test "$word" = -; or not __kommander_offer "$place $word" >/dev/null
      continue
    else if string match -q -- '-*' $word
      set option " $word"
    else
      set place "$place $word"
    end
  end
  if not set -q option[1]; and not contains -- -- $typed; and string match -q -- '-*' "$current"
    set option ' -'
  end
  set -l items (__kommander_offer "$place$option")
  switch $items[1]
    case files
      set -a items (__fish_complete_path "$current")
    case directories
      set -a items (__fish_complete_directories "$current")
    case profiles
      set -a items (kommander profiles --names 2>/dev/null)
  end
  printf '%s\\n' "$prefix"$items[2..]
end
complete -c kommander -f -a '(__kommander)'
`;
}

/** Command-line positions with the same candidates share one branch of the shell's `case`. */
function casesOf(
  program: Command,
  bodyOf: (offer: Offer) => string,
): { readonly places: readonly string[]; readonly body: string }[] {
  const groups = Map.groupBy(offersOf(program), ([, offer]) => bodyOf(offer));
  return [...groups].map(([body, group]) => ({ body, places: group.map(([place]) => place) }));
}
