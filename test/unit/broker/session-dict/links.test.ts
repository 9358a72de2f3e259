import { describe, expect, it } from 'vitest';
import { HostLinks } from '../../../../src/broker/session-dict/links.js';
import {
  decodeBatch,
  encodeResponse,
  MESSAGE,
  RESPONSE,
} from '../../../../src/broker/session-dict/messages.js';

const { CLAIM, RELEASE, CLOSED } = MESSAGE;

describe('the batches to another host', () => {
  it('carry releases along with other messages while claims are frequent, and alone otherwise', () => {
    const answers = [];
    let batches = [];
    const sendBatch = (_host, batch, done) => {
      batches.push(decodeBatch(batch).messages.map(({ kind }) => kind));
      answers.push(done);
    };
    const links = new HostLinks(1, sendBatch, { onLinkOpened: () => {} });
    links.hosts([{ id: 2, takesWills: true }]);
    const sentAt = (nowMs, ...kinds) => {
      batches = [];
      for (const kind of kinds)
        links.enqueue(links.linkTo(2), { kind, key: 't\0c', claim: 1, sinceMs: 0, closeId: 1 });
      links.flush(nowMs);
      answers.shift()?.(encodeResponse({ status: RESPONSE.OK, messages: [] }, nowMs));
      return batches;
    };
    expect(sentAt(0)).toEqual([[]]);
    expect(sentAt(0, CLAIM)).toEqual([[CLAIM]]);
    expect(sentAt(1, RELEASE)).toEqual([]);
    expect(sentAt(2, CLAIM)).toEqual([[RELEASE, CLAIM]]);
    expect(sentAt(3, RELEASE, CLOSED)).toEqual([[RELEASE, CLOSED]]);
    expect(sentAt(4, RELEASE)).toEqual([]);
    expect(sentAt(100)).toEqual([[RELEASE]]);
    expect(sentAt(101, RELEASE)).toEqual([[RELEASE]]);
  });

  it('tell the true age of a connection although the first one is delayed', () => {
    const [calls, beginnings] = [[], []];
    const events = {
      onInboundOpened: () => {},
      onLinkOpened: () => {},
      onOwnerMessage: (_, { sinceMs }) => beginnings.push(sinceMs),
    };
    const owner = new HostLinks(1, (_, batch, done) => calls.push({ batch, done }), events);
    const registrar = new HostLinks(2, () => {}, events);
    owner.hosts([{ id: 2 }]);
    registrar.hosts([{ id: 1 }]);
    owner.enqueue(owner.linkTo(2), { kind: MESSAGE.REGISTER, key: 't\0c', claim: 1, sinceMs: 100 });
    for (const sentMs of [200, 900]) {
      owner.flush(sentMs);
      for (const { batch, done } of calls.splice(0)) done(registrar.receive(batch, 900));
    }
    expect(beginnings).toEqual([100]);
  });
});
