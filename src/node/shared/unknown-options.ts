// Options of a write that the node does not know. A misspelling of a real one is refused: without its idempotency key, a repeated
// payment would count twice. Others give one warning, because programs for earlier releases may pass them.

import { KommanderError } from '../../base/errors.ts';
import { misspeltName } from '../../base/misspelling.ts';
import type { Observer } from '../../ports/observer.ts';
import type { WriteOptions } from './api/calls.ts';

const writeOptions: Readonly<Record<keyof WriteOptions, true>> = {
  signal: true,
  timeoutMs: true,
  forward: true,
  key: true,
  retry: true,
  idempotencyKey: true,
  sequence: true,
  autoCommit: true,
  ticketMs: true,
  frees: true,
};
const knownNames: ReadonlySet<string> = new Set(Object.keys(writeOptions));

/** Names that a node warns of. Further ones are passed over in silence. */
export const warnedNamesMax = 64;

/** @param warned the names that were logged @throws INVALID_ARGUMENT */
export function checkOptionNames(
  { observe, warnedOptions: warned }: { observe: Observer; warnedOptions: Set<string> },
  options: object,
): void {
  for (const name in options) {
    if (knownNames.has(name) || warned.has(name)) continue;
    // Without a value it asks for nothing, so nothing is lost.
    if (Reflect.get(options, name) === undefined) continue;
    const meant = misspeltName(name, [...knownNames]);
    // Beside the real option it is the caller's own property.
    if (meant !== undefined && Reflect.get(options, meant) === undefined)
      throw new KommanderError(
        `a write has no option ${name}; nothing was written. Did you mean ${meant}?`,
        { code: 'INVALID_ARGUMENT', details: { argument: name } },
      );
    if (warned.size >= warnedNamesMax || warned.has(`${name} beside ${meant}`)) continue;
    warned.add(meant === undefined ? name : `${name} beside ${meant}`);
    observe({ level: 'warn', name: 'option-unknown', fields: { option: name } });
  }
}
