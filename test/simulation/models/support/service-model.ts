// What the models of services have in common.

import type { StateMachine } from '../../../../src/ports/state-machine.ts';
import { decodeCall } from '../../../../src/services/service/formats.ts';
import type { ModelParts } from './model.ts';

/** Gives every partition the service that `serviceOf` names for its node. */
export function serviceParts(
  serviceOf: (nodeId: string) => () => StateMachine,
): Required<Pick<ModelParts<StateMachine>, 'stateMachine' | 'keyOf'>> {
  return {
    stateMachine: (_partitionId, nodeId) => serviceOf(nodeId)(),
    keyOf: ({ data }) => decodeCall(data).key,
  };
}
