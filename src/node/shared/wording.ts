// The findings (diagnosed problems) that several diagnosis rules share, and the text of what was
// thrown. Lists and amounts are in `base/wording.ts`.

import { sizeText } from '../../base/wording.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import type { Finding } from './api/diagnosis.ts';

/** A state machine may throw a string of any length. */
export const messageLengthMax = 500;

/** The beginning of a string, or of the message of what was thrown. */
export function messageText(thrown: unknown): string {
  return reasonOf(thrown).slice(0, messageLengthMax).toWellFormed();
}

/** A named log, and the size of its entries on one node. */
export interface LogSize {
  readonly partitionId: PartitionId;
  readonly name: string;
  readonly bytes: number;
}

export function logSizesText(logs: readonly LogSize[]): string {
  return logs
    .map(
      ({ name, partitionId, bytes }) => `"${name}" (partition ${partitionId}, ${sizeText(bytes)})`,
    )
    .join(', ');
}

export function otherDirectoryFinding(nodeId: NodeId, evidence: readonly string[]): Finding {
  return {
    cause: 'directory-refused',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} is refused: its data directory is an older copy, or was replaced`,
    evidence,
    nextStep: `Start it with its newest directory. If that is gone, start it with an empty one and run \`kommander members readmit ${nodeId}\` at another node.`,
  };
}

export function expiredFinding(nodeId: NodeId, evidence: readonly string[]): Finding {
  return {
    cause: 'certificate-expired',
    severity: 'critical',
    nodeId,
    summary: `the certificate of node ${nodeId} has expired: new connections with it fail`,
    evidence,
    nextStep:
      'Replace its certificate and key files; it reads them without a restart. `openssl x509 -noout -enddate -in FILE` shows when one ends.',
  };
}
