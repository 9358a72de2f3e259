import { describe, expect, it } from 'vitest';
import { HostLinks } from '../../src/session-dict/links.js';
import { decodeBatch, encodeResponse, MESSAGE, RESPONSE } from '../../src/session-dict/messages.js';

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
      for (const kind of kinds) links.enqueue(links.linkTo(2), { kind, key: 't\0c', claim: 1, value: 0 });
      links.flush(nowMs);
      answers.shift()?.(encodeResponse({ status: RESPONSE.OK, messages: [] }, nowMs));
      return batches;
    };
    expect(sentAt(0, CLAIM)).toEqual([[CLAIM]]);
    expect(sentAt(1, RELEASE)).toEqual([]);
    expect(sentAt(2, CLAIM)).toEqual([[RELEASE, CLAIM]]);
    expect(sentAt(3, RELEASE, CLOSED)).toEqual([[RELEASE, CLOSED]]);
    expect(sentAt(4, RELEASE)).toEqual([]);
    expect(sentAt(100)).toEqual([[RELEASE]]);
    expect(sentAt(101, RELEASE)).toEqual([[RELEASE]]);
  });
});
