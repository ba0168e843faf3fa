// The finding about a registry that keeps failing. The cluster works without it, so nothing else
// shows the failure until a node moves or joins.

import { type Finding, messageText } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

export function noteRegistryFailure({ history }: Api, failure: string | undefined): void {
  history.registryFailure = failure && messageText(failure);
}

export function registryFindings({ reports, registryFailures }: Facts): Finding[] {
  return reports.flatMap(({ nodeId }) => {
    const failure = registryFailures?.get(nodeId);
    if (failure === undefined) return [];
    return {
      cause: 'registry-failing',
      severity: 'warning',
      nodeId,
      summary: `the registry of node ${nodeId} keeps failing, so nodes that are new or have moved may not be found`,
      evidence: [failure],
      nextStep:
        'Repair the registry, or correct its address or credentials in the option discovery (--discovery). Until then, keep every node at its address.',
    };
  });
}
