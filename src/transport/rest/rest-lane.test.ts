// Requests of a peer over REST: order, numbers, and authentication.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { test } from 'node:test';
import { Lane } from '../../ports/transport.ts';
import { type BenchNode, transportBench } from '../../testing/contracts/transport/bench.ts';
import { numberedFrame } from '../../testing/contracts/transport/sample-frames.ts';
import { systemClock } from '../../time/system-clock.ts';
import { handshakeWith } from '../protocol/handshake.ts';
import { restTransport } from '../rest.ts';
import { encodeItems, itemRoutes } from './frame-json.ts';
import { encodeHandshake, handshakeRoute } from './handshake-json.ts';
import { requestsUnderWayMax } from './requests.ts';

interface Answer {
  readonly status: number;
  readonly text: string;
}

interface Caller {
  readonly node: BenchNode;
  readonly session: ClientHttp2Session;
  readonly post: (route: string, body: string, sequence?: number) => Promise<Answer>;
  /** Posts a heartbeat that can be told from others. */
  readonly postNumber: (number: number, sequence: number) => Promise<Answer>;
  readonly greet: () => Promise<Answer>;
}

function rule(name: string, body: (caller: Caller) => Promise<void>): void {
  test(name, async () => {
    const bench = transportBench({
      make: () => restTransport({ seed: 1 }),
      listen: '127.0.0.1:0',
      clock: systemClock,
      outboxBytesMax: 0,
    });
    const node = await bench.node({ nodeId: 'a' });
    const session = connectHttp2(`http://${node.endpoint}`);
    session.on('error', () => {}); // being thrown out is what some rules are about
    const post: Caller['post'] = async (route, text, sequence) => {
      const request = session.request({
        ':method': 'POST',
        ':path': route,
        'content-type': 'application/json',
        ...(sequence !== undefined && { 'kommander-sequence': String(sequence) }),
      });
      request.end(text);
      request.on('error', () => {}); // its 'close' follows
      const [headers] = (await Promise.race([
        once(request, 'response'),
        once(request, 'close').then(() => assert.fail('no answer')),
      ])) as [{ readonly ':status': number }];
      let answer = '';
      for await (const chunk of request) answer += String(chunk);
      return { status: headers[':status'], text: answer };
    };
    const identity = { clusterId: 'contract', nodeId: 'b', incarnation: 1, startId: 'one' };
    const handshake = { ...handshakeWith('a', Lane.control, identity), nonce: undefined };
    try {
      await body({
        node,
        session,
        post,
        postNumber: (number, sequence) =>
          post(itemRoutes.heartbeat, encodeItems(number, numberedFrame(number).items), sequence),
        greet: () => post(handshakeRoute, encodeHandshake(handshake)),
      });
    } finally {
      session.destroy();
      await bench.close();
    }
  });
}

rule('requests that arrive out of order are delivered in order', async (caller) => {
  const { node, greet, postNumber } = caller;
  assert.equal((await greet()).status, 200);
  const answers = [postNumber(3, 2), postNumber(2, 1)];
  await new Promise((resolve) => caller.session.ping(resolve));
  assert.deepEqual(node.received, []);
  answers.push(postNumber(1, 0));
  assert.deepEqual(
    (await Promise.all(answers)).map(({ status }) => status),
    [204, 204, 204],
  );
  assert.deepEqual(
    node.frames('b', Lane.control).map(({ timestamp }) => timestamp),
    [1, 2, 3],
  );
});

rule(
  'a number that is repeated, too far ahead or missing closes the connection',
  async (caller) => {
    const { node, session, greet, postNumber } = caller;
    await greet();
    assert.equal((await postNumber(1, 0)).status, 204);
    const closed = once(session, 'close');
    assert.equal((await postNumber(2, 0)).status, 400);
    await closed;
    assert.equal(node.received.length, 1);
    assert.ok(node.events.some(({ name }) => name === 'peer-malformed'));
  },
);

rule('numbers may be ahead by the limit of unanswered requests', async (caller) => {
  await caller.greet();
  const early = caller.postNumber(2, requestsUnderWayMax - 1);
  const closed = once(caller.session, 'close');
  assert.equal((await caller.postNumber(3, requestsUnderWayMax)).status, 400);
  await closed;
  await assert.rejects(early);
  assert.deepEqual(caller.node.received, []);
});

rule('items before the handshake are refused', async ({ node, session, postNumber }) => {
  const closed = once(session, 'close');
  const { status, text } = await postNumber(1, 0);
  assert.equal(status, 403);
  assert.match(text, /send the first request to \/v1\/raft\/handshake/);
  await closed;
  assert.deepEqual(node.received, []);
});
