// An exception in a listener of a server or a connection would end the process. Callers choose what
// these listeners see, so such an exception ends only the connection.

import type { EventEmitter } from 'node:events';
import { stackOf } from '../base/thrown.ts';
import type { Observer } from '../ports/observer.ts';

/**
 * Catches what any listener of `emitter` throws, logs it, and destroys whom it concerns: the
 * emitter itself or, if that is a server, the sockets, streams and requests of the event.
 */
export function catchListenerErrors(emitter: EventEmitter, observer: Observer): void {
  const emit = emitter.emit.bind(emitter);
  emitter.emit = (...event) => {
    try {
      return emit(...event);
    } catch (error) {
      reportHandlerError(observer, error);
      for (const each of [emitter, ...event] as ({ destroy?(): void } | undefined)[])
        each?.destroy?.();
      return true;
    }
  };
}

export function reportHandlerError(observer: Observer, error: unknown): void {
  observer({ level: 'error', name: 'handler-failed', fields: { error: stackOf(error) } });
}
