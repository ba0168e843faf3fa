// `kommander/frozen`: the entry that the files written by `kommander freeze` import. Applications
// do not call it themselves, but they keep those files, so later releases must go on reading them.

import { invalidOption } from '../base/errors.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { AnyDefinition } from '../services/definition.ts';
import { type Deployed, deployedKey } from '../services/deployed.ts';
import { instanceOf } from '../services/machine.ts';
import { labelledCommands } from '../services/service/message-addresses.ts';
import { buildsFormat } from './builds/format.ts';
import { type BuildsFolder, openBuilds } from './builds/open-versions.ts';
import { chainOf, type Defined, define, draftOf, type VersionParts } from './chain.ts';
import { editedBundles, editedFiles } from './edits.ts';
import { joinedSql, recordFormat } from './record.ts';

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
  // The format of release 0.5.0: numbered versions, which `record` (`versions.json`) lists.
  const { record, url } = folder;
  const frozen = chainOf(folder).definition;
  const { version, previous, migrate, initial } = frozen;
  // `defineMachine` calls this hook for a definition that spreads `...versions`. The result is the
  // draft (the source as it is now), with the frozen machine attached under `deployedKey`.
  const _define = (sourceDefinition: AnyDefinition): object => {
    const machine = define(draftOf(sourceDefinition, frozen));
    const deployed: Deployed = {
      ...deployedOf(machine, frozen),
      editedFiles: editedFiles(url, record),
      editedBundles: editedBundles(url, record),
    };
    return Object.assign(machine, { [deployedKey]: deployed });
  };
  return {
    versions: { version, previous, migrate, initial, _define },
    schema: joinedSql(record.migrations),
  };
}

function deployedOf(
  draft: Defined,
  frozen: AnyDefinition,
): Pick<Deployed, 'definition' | 'create'> {
  // `authorize` is not replicated, and may use what the application has set up at its start. So it
  // is taken from the source, and not from the bundle.
  const { authorize = frozen.authorize } = draft.definition;
  const machine = define({ ...frozen, authorize });
  const create = machine as unknown as (partitionId: PartitionId) => StateMachine;
  return {
    definition: machine.definition,
    create(partitionId) {
      const replica = create(partitionId);
      // The application asks its node for the service by the value that it has defined, which is
      // the draft and not the frozen machine.
      Object.assign(instanceOf(replica) ?? {}, { machine: draft });
      return replica;
    },
  };
}
