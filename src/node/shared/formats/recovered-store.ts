// What a first member of a recovered cluster stores about a machine's own store that may have
// entries which the recovery has lost (`replica/machine-store/recovered-store.ts`).

import { type Codec, choice, record, whole } from '../../../base/codec.ts';
import type { LogIndex } from '../../../raft/types.ts';

/** The store with which one member has begun. */
export interface RecoveredStore {
  /**
   * `unopened`: as the recovery has written it. `absent`: the member gets its state from a peer.
   * `proposed`: it has a store. `agreed`: the cluster begins with such a store.
   */
  readonly status: 'unopened' | 'absent' | 'proposed' | 'agreed';
  /** The store's last entry, but at least the last one that the recovery has kept; or else 0. */
  readonly index: LogIndex;
}

/** As it is stored and sent. */
export const recoveredStoreCodec: Codec<RecoveredStore> = record<RecoveredStore>({
  status: choice(['unopened', 'absent', 'proposed', 'agreed']),
  index: whole,
});
