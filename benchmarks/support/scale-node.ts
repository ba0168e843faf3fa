// A process of `scale.ts`: one real node with the default log store and transport, or a whole
// cluster on virtual cores.

import { socketTransport } from '../../src/transport/socket.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { answerParent } from './answering.ts';
import type { OpenRequest } from './node-requests.ts';
import { type Round, type ScaleCluster, type Size, virtualCluster } from './scale-clusters.ts';
import { type Counts, type Load, type Member, openMember } from './scale-member.ts';
import type { Prices } from './scale-prices.ts';
import { cpuMicros } from './virtual-cores.ts';

type Opening = Pick<OpenRequest, 'nodeId' | 'listen' | 'members' | 'partitions' | 'path'>;

export interface ScaleRequests {
  open: { readonly request: Opening; readonly reply: unknown };
  openVirtual: { readonly request: { size: Size; prices: Prices }; readonly reply: unknown };
  round: { readonly request: Load; readonly reply: Round };
  settle: { readonly request: undefined; readonly reply: unknown };
  start: { readonly request: Load; readonly reply: unknown };
  stop: { readonly request: undefined; readonly reply: unknown };
  counts: { readonly request: undefined; readonly reply: Counts };
}

let member: Member;
let cluster: ScaleCluster;

answerParent<ScaleRequests>({
  async open({ path, ...options }) {
    member = await openMember({
      ...options,
      seed: process.pid,
      wal: segmentWal({ path }),
      transport: socketTransport(),
    });
  },
  async openVirtual({ size, prices }) {
    cluster = await virtualCluster(size, prices);
  },
  round: (load) => cluster.round(load),
  settle: () => member.settle(),
  start: (load) => member.prepare(load)(),
  stop: () => member.stop(),
  counts: () => ({ ...member.counts, micros: cpuMicros() }),
});
