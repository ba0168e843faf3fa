// What a server can explain before it has a node.

import { emptiedFinding } from '../../base/wording.ts';
import type { Finding } from '../../node/shared/api/diagnosis.ts';
import type { ServerStart } from '../group.ts';

export function startingFindings({
  nodeId,
  waitReason,
  isRefused,
  isListening,
}: ServerStart): Finding[] {
  if (waitReason === undefined) {
    const summary = `node ${nodeId} is starting`;
    const evidence = [
      isListening
        ? 'it is alone on a new directory, and listens for a former cluster'
        : 'it is opening its log store and restoring its data',
    ];
    const nextStep = 'Wait, and run `kommander explain` again.';
    return [{ cause: 'node-starting', severity: 'warning', nodeId, summary, evidence, nextStep }];
  }
  if (isRefused) return [emptiedFinding(nodeId, ['it has asked to join under the id of a member'])];
  return [
    {
      cause: 'cluster-forming',
      severity: 'critical',
      nodeId,
      summary: `node ${nodeId} waits to join or form a cluster`,
      evidence: [waitReason],
      nextStep:
        'Check that the option join (--join) names the address at which a member listens for nodes, and that members reach this node at advertise (--advertise). `kommander doctor` checks both, given as flags.',
    },
  ];
}
