// The table of shell completions, derived from the tree of commands. It maps each place in a
// command line to an offer: the candidates there. A place is a command (`kommander get`), its
// options (`kommander get -`), or the value of one of them (`kommander get --ca`).

import type { Command, Option } from 'commander';
import { choicesOf, pathOf, treeOf } from '../command.ts';
import { shownOptions } from '../help.ts';

export interface Offer {
  readonly kind: 'words' | 'files' | 'directories' | 'profiles';
  readonly words: readonly (readonly [word: string, help: string])[];
}

const placeholderKinds: Readonly<Record<string, Offer['kind']>> = {
  FILE: 'files',
  DIR: 'directories',
  FROM: 'directories',
};
const profiles: Offer = { kind: 'profiles', words: [] };

export function offersOf(program: Command): Map<string, Offer> {
  const offers = new Map<string, Offer>([
    [`${program.name()} --profile`, profiles],
    [`${program.name()} --url`, valueOffer('URLS', [])],
  ]);
  for (const command of treeOf(program)) {
    const path = pathOf(command);
    const options = shownOptions(command);
    offers.set(path, commandOffer(command));
    // The first clause of the help is enough for a menu.
    const words = options.map(
      (each) => [`--${each.name()}`, each.description.replace(/(?:;| \().*/, '')] as const,
    );
    offers.set(`${path} -`, { kind: 'words', words });
    for (const option of options.filter((each) => each.required))
      offers.set(`${path} ${option.long}`, optionOffer(option));
  }
  return offers;
}

function commandOffer({ commands, registeredArguments: [argument] }: Command): Offer {
  if (argument !== undefined) return valueOffer(argument.name(), argument.argChoices ?? []);
  return { kind: 'words', words: commands.map((each) => [each.name(), each.summary()]) };
}

function optionOffer(option: Option): Offer {
  if (option.long === '--profile') return profiles;
  return valueOffer(/<(\w+)/.exec(option.flags)?.[1] ?? '', choicesOf(option));
}

function valueOffer(placeholder: string, choices: readonly string[]): Offer {
  return {
    kind: placeholderKinds[placeholder] ?? 'words',
    words: choices.map((choice) => [choice, '']),
  };
}
