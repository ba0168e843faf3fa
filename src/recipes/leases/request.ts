// What a caller says about the leases that it will ask for.

import type { Context } from '../calls/context.ts';
import { anOption, optionsCheck } from '../operation.ts';
import { aLeaseRequest, type LeaseRequest } from './table.ts';

/** How soon a lock, a job or a run passes to another process when its holder has died. */
export interface LeaseOptions {
  /**
   * How long the others wait for a holder that has fallen silent: 100 … 86_400_000 milliseconds
   * (default 10_000).
   */
  readonly leaseMs?: number;
}

const checkRequest = optionsCheck(aLeaseRequest);
const checkOptions = optionsCheck({ leaseMs: anOption });

/** @throws INVALID_ARGUMENT */
export function leaseRequest(context: Context, name: string, options?: LeaseOptions): LeaseRequest {
  checkOptions(options);
  const request = { name, nodeId: context.ownerId, leaseMs: options?.leaseMs ?? 10_000 };
  checkRequest(request);
  return request;
}
