// Reads the session table that is a part of a stored snapshot.

import { MalformedBytesError } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { SnapshotData } from '../../../ports/state-machine.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import { partOf, sessionTablePart, storedData } from '../../shared/index.ts';
import { decodeSessionTable } from '../sessions/table-format.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { SessionTable } from '../state/sessions.ts';
import { damagedBase, openStored } from './stored.ts';

/** @throws WAL_CORRUPT */
export async function storedSessionTable(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
): Promise<SessionTable | undefined> {
  const part = partOf(descriptor, sessionTablePart);
  if (descriptor?.stored === undefined || part === undefined) return undefined;
  const partitionId = partition.id;
  const index = partition.storage.baseIndex;
  try {
    const reader = await openStored(replicas, partition, descriptor.stored);
    try {
      return await sessionTableIn(replicas, storedData(reader, part));
    } finally {
      await reader.close();
    }
  } catch (cause) {
    if (!(cause instanceof MalformedBytesError)) throw damagedBase(partitionId, index, cause);
    throw new KommanderError(
      `the sessions and tickets in the snapshot of partition ${partitionId} cannot be read: ${cause.message}; use the version that wrote it, or replace the node`,
      { code: 'WAL_CORRUPT', details: { partitionId, index }, cause },
    );
  }
}

/** @throws MalformedBytesError, errors of the store */
async function sessionTableIn(
  replicas: Replicas,
  data: SnapshotData,
): Promise<SessionTable | undefined> {
  const pieces = data[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  const { value: first = new Uint8Array() } = await pieces.next();
  // The chunk is copied, because the state machine will get views of it while the store may still
  // own it.
  const decoding = decodeSessionTable(new Uint8Array(first), data.byteLength);
  let sessionTable: SessionTable | undefined;
  for (let step = decoding.next(); step.done !== true;) {
    if (sessionTable !== undefined) await nextTurn(replicas.settings.clock);
    sessionTable = step.value;
    step = decoding.next((await pieces.next()).value);
  }
  return sessionTable;
}
