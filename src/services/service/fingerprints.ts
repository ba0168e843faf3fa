// Lists the fingerprints of a service's commands, in all its versions, for its node to compare.

import type { Fingerprint } from '../../ports/fingerprints.ts';
import { ownFunctionKey } from '../commands/operations.ts';
import { textFingerprint } from '../commands/text-fingerprint.ts';
import type { AnyDefinition } from '../definition.ts';
import { isOfLibrary } from './commands.ts';
import { versionsOf } from './versions.ts';

/** Empty for frozen code, which has exact ids, and for the library's services. */
export function fingerprintsOf(given: AnyDefinition): Fingerprint[] {
  if (given._code !== undefined || isOfLibrary(given)) return [];
  return versionsOf(given).all.flatMap(({ number: version, commands, definition: { apply } }) =>
    [...commands, ...(apply ? [['', apply] as const] : [])].flatMap(([command, run]) => {
      const own: unknown = Reflect.get(run, ownFunctionKey) ?? run;
      const found = textFingerprint(Function.prototype.toString.call(own));
      return found === undefined ? [] : { version, command, ...found };
    }),
  );
}
