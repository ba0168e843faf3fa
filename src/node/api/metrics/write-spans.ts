// One span for a write, from its call to its result, with an event for each step on the way. Keys,
// data and error messages may be confidential, so the span has none of them.

import type * as Api from '@opentelemetry/api';
import { isKommanderError } from '../../../base/errors.ts';
import { releaseVersion } from '../../../base/release.ts';
import type { CommitResult, Observed, Telemetry, WriteTrace } from '../../shared/index.ts';
import { errorTypeOf } from '../../shared/index.ts';

/** Limits the spans of writes outside any trace. Under load, a span costs more than its write. */
export const rootSpansPerSecondMax = 32;

/**
 * Constants of the API, which all its copies share: the key of a context's span,
 * `TraceFlags.SAMPLED`, `SpanStatusCode.ERROR`.
 */
const spanKey = Symbol.for('OpenTelemetry Context Key SPAN');
const sampledFlag = 1;
const errorStatus = 2;

/** Within a trace, a write gets a span if the trace is sampled. */
export function writeTracer(
  shared: Observed,
  provider: Api.TracerProvider,
  activeContext: () => Api.Context | undefined,
): Telemetry['traceWrite'] {
  const tracer = provider.getTracer('kommander', releaseVersion);
  const start = (): WriteTrace | undefined => {
    const attributes = { 'node.id': shared.settings.nodeId };
    const span = tracer.startSpan('kommander.write', { attributes });
    return span.isRecording() ? traceOf(shared, span) : undefined;
  };
  const roots = { count: 0, untilTick: 0 };
  const tryTakeRoot = (): boolean => {
    if (shared.node.tickCount >= roots.untilTick) {
      roots.count = 0;
      roots.untilTick = shared.node.tickCount + Math.ceil(1_000 / shared.settings.tickMs);
    }
    return ++roots.count <= rootSpansPerSecondMax;
  };
  return () => {
    const parent = (activeContext()?.getValue(spanKey) as Api.Span | undefined)?.spanContext();
    const isWanted = parent === undefined ? tryTakeRoot() : parent.traceFlags & sampledFlag;
    return isWanted ? guarded(shared, start) : undefined;
  };
}

function traceOf(shared: Observed, span: Api.Span): WriteTrace {
  const end = (attributes: Api.Attributes): void =>
    guarded(shared, () => span.setAttributes(attributes).end());
  return {
    routed: (partitionId) => span.setAttribute('kommander.partition.id', partitionId),
    forwarded: (peer) => span.addEvent('forwarded', { 'kommander.peer': peer }),
    appended(index, term) {
      // The leader's answer may arrive after the caller has given up.
      if (span.isRecording()) span.addEvent('appended', positionAttributes({ index, term }));
    },
    attemptFailed: (error) => span.addEvent('attempt_failed', failureAttributes(error)),
    succeed: (result) => end(positionAttributes(result as CommitResult)),
    fail(error) {
      span.setStatus({ code: errorStatus });
      end(failureAttributes(error));
    },
  };
}

function positionAttributes({ index, term }: Pick<CommitResult, 'index' | 'term'>): Api.Attributes {
  return { 'kommander.log.index': index, 'kommander.log.term': term };
}

function failureAttributes(error: unknown): Api.Attributes {
  return {
    'error.type': errorTypeOf(error),
    'kommander.may_have_committed': isKommanderError(error) ? error.mayHaveCommitted : undefined,
  };
}

/** Spans run the application's samplers and processors, whose errors must not stop a replica. */
function guarded<Result>(shared: Observed, step: () => Result): Result | undefined {
  try {
    return step();
  } catch (error) {
    shared.observe({ level: 'warn', name: 'telemetry-failed', fields: { error } });
    return undefined;
  }
}
