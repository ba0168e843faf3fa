// The last release of generation 1 stored starts (`formation/starts.ts`) without their times, under the same keys and version as
// later ones. A directory that it has used keeps its starts under other keys from then on: every release opens one without any.

import { ByteReader } from '../../../base/bytes.ts';
import type { MemberStart, NodeStart } from '../../../ports/transport.ts';
import type { StartKeys } from '../../peers/releases.ts';
import { decodeMetadata, metaKeys } from '../../shared/formats/meta.ts';
import { encodeStarts, voidIncarnation } from './starts.ts';

/** The starts of a directory, in the present format. */
export interface FoundStarts {
  readonly keys: StartKeys;
  readonly own: Uint8Array | undefined;
  readonly members: Uint8Array | undefined;
  /** What this start must store; empty unless they were converted. */
  readonly changes: readonly (readonly [string, Uint8Array | undefined])[];
}

const usual: StartKeys = { own: metaKeys.ownStarts, members: metaKeys.starts };
const aside: StartKeys = { own: `timed-${usual.own}`, members: `timed-${usual.members}` };

/** @throws WAL_CORRUPT */
export function findStarts(meta: ReadonlyMap<string, Uint8Array>): FoundStarts {
  return decodeMetadata('the starts of the members', () => {
    const own = meta.get(usual.own);
    if (own === undefined || !isUntimed(own)) {
      const keys = own === undefined && meta.has(aside.own) ? aside : usual;
      return { keys, own: meta.get(keys.own), members: meta.get(keys.members), changes: [] };
    }
    // As in `forgetStarts`: with a known start, a peer would pass for a later release.
    const voided = untimed(meta.get(usual.members)).filter(
      (each) => each.incarnation === voidIncarnation,
    );
    const members = encodeStarts(voided);
    const changes = [
      [usual.own, undefined],
      [usual.members, undefined],
      [aside.members, members],
    ] as const;
    return { keys: aside, own: encodeStarts(untimed(own)), members, changes };
  });
}

/** A node stores its own start with the time 0, and a count follows that. */
function isUntimed(own: Uint8Array): boolean {
  const reader = new ByteReader(own);
  if (reader.uint8() !== 1) return false;
  headOf(reader);
  return reader.varint() > 0 || reader.remaining === 0;
}

function untimed(bytes: Uint8Array = new Uint8Array()): MemberStart[] {
  const reader = new ByteReader(bytes.subarray(1));
  const starts: MemberStart[] = [];
  while (reader.remaining > 0)
    starts.push({
      ...headOf(reader),
      earlier: reader.list(reader.remaining, () => startOf(reader)),
    });
  return starts;
}

function headOf(reader: ByteReader): Omit<MemberStart, 'earlier'> {
  return { nodeId: reader.text(), nonce: reader.text(), ...startOf(reader) };
}

function startOf(reader: ByteReader): NodeStart {
  return { incarnation: reader.varint(), startId: reader.text(), syncedAt: 0 };
}
