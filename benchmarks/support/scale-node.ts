// A process of `scale.ts`: one real node with the default log store and transport, or a whole
// cluster on virtual cores.

import { socketTransport } from '../../src/transport/socket.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { answerParent } from './answering.ts';
import { type ScaleCluster, type ScaleRequests, virtualCluster } from './scale-clusters.ts';
import { type Member, openMember } from './scale-member.ts';
import { cpuMicros } from './virtual-cores.ts';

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
