// Lazily loads the handlers for RPC calls of clients (`client-calls.ts`) when the first such call
// arrives. The RPC library is a third of all that a node would load at its start, and many nodes
// never get such a call.

import {
  type HttpRequest,
  type HttpResponse,
  hangUp,
  reportHandlerError,
} from '../../net/index.ts';
import type { ClientCalls, ClientCallsContext, ClientCallsOptions } from './client-calls.ts';

/** The path of every gRPC, gRPC-web and Connect call: the full name of a service, and a method. */
const callPath = /^\/[^/?]+\.[^/?]+\/[^/?]+(?:\?|$)/;

export interface LoadedCalls {
  /** Answers a request if it is one of these calls; otherwise calls `other`. Never throws. */
  handle(request: HttpRequest, response: HttpResponse, other: () => void): void;
  /** As `ClientCalls.whenAnswered`. */
  whenAnswered(): Promise<void>;
}

/** All calls of clients on one port. */
export function loadedCalls(context: ClientCallsContext, options: ClientCallsOptions): LoadedCalls {
  let loading: Promise<void> | undefined;
  let calls: ClientCalls | undefined;

  async function load(): Promise<void> {
    const { clientCalls } = await import('./client-calls.ts');
    calls = clientCalls(context, options);
  }

  function handle(request: HttpRequest, response: HttpResponse, other: () => void): void {
    if (!callPath.test(request.url ?? '')) {
      other();
    } else if (calls === undefined) {
      // Nothing of the body is read meanwhile. If the client disconnects meanwhile, the RPC library
      // would miss the event, so the request is dropped.
      let isGone = false;
      response.once('close', () => {
        isGone = true;
      });
      loading ??= load();
      loading
        .then(() => {
          if (!isGone) handle(request, response, other);
        })
        .catch((error: unknown) => {
          // The next call tries again: the process may only have lacked a free descriptor.
          loading = undefined;
          reportHandlerError(context.observer, error);
          hangUp(request);
        });
    } else if (!calls.tryHandle(request, response)) {
      other();
    }
  }

  return {
    handle,
    async whenAnswered() {
      await Promise.allSettled([loading]);
      await calls?.whenAnswered();
    },
  };
}
