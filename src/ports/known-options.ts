// Warns of unknown options of some adapters. It is no error, because a program with such an option
// works, and could otherwise not start after an upgrade or a downgrade. The warning uses
// `process.emitWarning`, because an adapter is made before its node, which may have no logger.

import { misspeltName } from '../base/misspelling.ts';
import { ownOptions } from '../base/own-options.ts';
import { emitWarning } from '../base/standard-error.ts';

/**
 * Gives one warning for each option that has a value and is not among `names`.
 *
 * @param factory the function that was called
 * @returns the other options, for a `Blueprint`, so that a worker thread repeats no warning
 */
export function knownOptions(factory: string, options: unknown, names: readonly string[]): object {
  // A factory without options may be a callback, which gets a node's id or an index.
  if (typeof options !== 'object' || options === null) return {};
  const entries = Object.entries(ownOptions(options, names));
  for (const [name, value] of entries) {
    if (value === undefined || names.includes(name)) continue;
    const known =
      names.length === 0 ? 'it takes no options' : `its options are ${names.join(', ')}`;
    const meant = misspeltName(name, names);
    const hint = meant === undefined ? '' : `. Did you mean ${meant}?`;
    emitWarning(`${factory} has no option ${name}, and ignores it; ${known}${hint}`);
  }
  return Object.fromEntries(entries.filter(([name]) => names.includes(name)));
}
