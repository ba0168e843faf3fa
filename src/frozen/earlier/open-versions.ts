// Makes the exports of `index.js` in a folder that has only numbered versions, and no builds.

import type { StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { type Deployed, deployedKey } from '../../services/deployed.ts';
import { instanceOf } from '../../services/machine.ts';
import { type Defined, define, draftOf } from '../chain.ts';
import { editedFiles } from '../edits.ts';
import { joinedSql } from '../origin.ts';
import { chainOf, type VersionParts } from './chain.ts';
import { editedBundles } from './edits.ts';

/** @throws INVALID_OPTION */
export function openNumbered(folder: VersionParts & { readonly url?: string | undefined }): {
  readonly versions: object;
  readonly schema: string;
} {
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
