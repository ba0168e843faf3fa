// `kommander/frozen`: the entry that the files written by `kommander freeze` import. Applications
// do not call it themselves, but they keep those files, so later releases must go on reading them.

import { invalidOption } from '../base/errors.ts';
import type { AnyDefinition } from '../services/definition.ts';
import { labelledCommands } from '../services/service/message-addresses.ts';
import { buildsFormat } from './builds/format.ts';
import { type BuildsFolder, openBuilds } from './builds/open-versions.ts';
import type { VersionParts } from './earlier/chain.ts';
import { openNumbered } from './earlier/open-versions.ts';
import { recordFormat } from './earlier/record.ts';

/**
 * Stands for `versions` inside a bundle. There `defineMachine` only keeps the definition, and makes
 * the commands into addresses for messages and timers.
 */
export const bundledVersions: object = {
  _define(definition: AnyDefinition): object {
    const { queries, events } = definition;
    return { definition, commands: labelledCommands(definition), queries, events };
  },
};

/**
 * Makes the exports of the file `index.js` in a folder of versions.
 *
 * @param folder its `url` is the URL of `index.js`, if the application is not bundled
 * @throws INVALID_OPTION
 */
export function openVersions(
  folder: (VersionParts | (BuildsFolder & { readonly record: { readonly format: number } })) & {
    readonly url?: string | undefined;
  },
): {
  readonly versions: object;
  readonly schema: string;
} {
  if ('builds' in folder && folder.record.format === buildsFormat) return openBuilds(folder);
  if ('builds' in folder || folder.record.format !== recordFormat)
    throw invalidOption('version', 'was frozen by a later release of Kommander; upgrade it');
  return openNumbered(folder);
}
