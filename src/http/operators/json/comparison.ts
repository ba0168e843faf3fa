// The answers of the routes that compare and rebuild replicas, as the commands read them.

import type { Comparison, ComparisonOutcome } from '../../../node/shared/api/comparison.ts';
import type { Absent } from './partitions.ts';

/** One partition, with the names that the HTTP API has for nodes and partitions. */
export interface ComparisonJson extends Pick<Comparison, 'outcome' | 'index' | 'groups'> {
  readonly partition: number;
  readonly agreedIndex: number | Absent;
  readonly path: string | Absent;
  readonly skipped: readonly { readonly node: string | Absent; readonly reason: string }[];
}

/** `POST /v1/verify` */
export interface VerificationJson {
  readonly outcome: ComparisonOutcome;
  readonly partitions: readonly ComparisonJson[];
}

/** `POST /v1/partitions/{p}/rebuild`: what was done, and the comparison afterwards. */
export interface RebuildJson extends ComparisonJson {
  readonly node: string;
  readonly from: string;
}
