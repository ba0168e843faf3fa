// The hook by which an application decides, with its own framework, who may call a node over the
// network. It is not called for peers, which authenticate by the transport's `security`.

import type { MembershipChange } from './calls.ts';
import type { PartitionId } from './wal.ts';

/** What a program presents with a call. */
export interface CallCredentials {
  /** HTTP headers or gRPC metadata, by their names in lower case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  /** The IP address of the caller, or of its proxy. */
  readonly address: string;
  /** With `mtls`: the verified certificate, in DER, as `new X509Certificate()` takes it. */
  readonly certificate: Uint8Array | undefined;
  /** The call has a valid signature by the cluster's shared secret. */
  readonly isSigned: boolean;
}

/** What a program asks of a node, whether over gRPC or as plain JSON. */
export type ClientCall =
  | { readonly name: 'status' | 'members' }
  | { readonly name: 'leader'; readonly partitionId: PartitionId }
  | { readonly name: 'read'; readonly partitionId: PartitionId; readonly query: Uint8Array }
  | {
      readonly name: 'propose';
      readonly partitionId: PartitionId;
      readonly type: string;
      readonly data: Uint8Array;
    }
  | {
      readonly name: 'changeMembership';
      readonly partitionId: PartitionId;
      readonly changes: readonly MembershipChange[];
    };

/** Only `true` permits the call; all else ends it with PERMISSION_DENIED. */
export type Authorize = (call: ClientCall) => boolean | PromiseLike<boolean>;

/**
 * Called for every call of a program, before its request is parsed. It returns `true` to permit
 * every call, or a function that decides about this one; all else ends the call with
 * NOT_AUTHENTICATED. A function that throws, or takes more than five seconds, refuses.
 */
export type Authenticate = (
  credentials: CallCredentials,
) => boolean | Authorize | PromiseLike<boolean | Authorize>;
