// The refusal of a node whose cluster was replaced after the loss of a quorum. Its code is one
// that every node knows, so that even one too old to take part shows the message.

import { isKommanderError, KommanderError } from './errors.ts';

const reason = 'recovered';

/** The error that both the old node and the member of the new cluster report. */
export function clusterRecovered({
  oldId,
  newId,
}: {
  readonly oldId: string;
  readonly newId: string;
}): KommanderError {
  return new KommanderError(
    `cluster ${oldId} lost its quorum and was recovered as cluster ${newId}, so its nodes must not run any more. Keep the old data directory aside: it may have writes that the new cluster lacks. To use the node again, start it with an empty directory and the option join (--join)`,
    { code: 'WRONG_CLUSTER', details: { expected: newId, actual: oldId, reason } },
  );
}

/** Whether `clusterRecovered` has made the error, here or on a peer. */
export function isClusterRecovered(error: unknown): boolean {
  return isKommanderError(error, 'WRONG_CLUSTER') && error.details.reason === reason;
}
