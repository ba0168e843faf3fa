// Lists the fingerprints of a service's commands, in all its versions, for its node to compare.

import { type Fingerprint, ownFunctionKey } from '../../ports/fingerprints.ts';
import { textFingerprint } from '../commands/text-fingerprint.ts';
import type { AnyDefinition } from '../definition.ts';
import { isOfLibrary } from './commands.ts';
import { versionsOf } from './versions.ts';

/**
 * Empty for the library's services. Of frozen code, only a first build has any, because it may run
 * beside the code from before it.
 */
export function fingerprintsOf(given: AnyDefinition): Fingerprint[] {
  if (isOfLibrary(given)) return [];
  const versions = versionsOf(given);
  const { newest } = versions;
  const isFrozen = given._code !== undefined;
  if (isFrozen && (versions.builds === undefined || newest.definition._code?.id)) return [];
  return (isFrozen ? [newest] : versions.all).flatMap(({ commands, definition }) => {
    const { version = 1, apply } = definition;
    return [...commands, ...(apply ? [['', apply] as const] : [])].flatMap(([command, run]) => {
      const own: unknown = Reflect.get(run, ownFunctionKey) ?? run;
      const found = textFingerprint(Function.prototype.toString.call(own));
      return found === undefined ? [] : { version, command, isFrozen, ...found };
    });
  });
}
