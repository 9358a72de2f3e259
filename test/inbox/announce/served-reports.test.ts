import { expect, it } from 'vitest';
import { ByteReader } from '../../../src/base/bytes.js';
import { readSpans } from '../../../src/contract/spans.js';
import { ServedReports } from '../../../src/inbox/announce/served-reports.js';
import { SERVICE } from '../../../src/kv/keys.js';
import { contains } from '../../../src/kv/kv.js';
import { keyOf } from '../../../src/ops/storage/ranges.js';
import { TENANT } from '../../kv/store-harness.js';
import { GatewayCluster } from '../gateway-cluster.js';

const CLIENTS = ['ann', 'max', 'zoe'];

it('a store reports the keys of its replicas when they change, and again to a restarted thread', () => {
  const cluster = new GatewayCluster();
  const { raft, inbox } = cluster.gateway.ranges;
  const sent: string[][] = [];
  const reports = new ServedReports([1], (_, bytes, start, end) => {
    const spans = readSpans(new ByteReader(bytes, start + 5, end));
    const keyOfClient = (id: string) => keyOf(SERVICE.SESSIONS, `${TENANT}/${id}`);
    return sent.push(spans.map(span => CLIENTS.filter(id => contains(span, keyOfClient(id))).join())) > 0;
  });
  const news = () => {
    cluster.gossip();
    cluster.pass(500);
    reports.flush(inbox.proposer.directory, raft.id);
    return sent.splice(0);
  };
  expect(news()).toEqual([[]]);
  cluster.split('m');
  cluster.until(() => cluster.leaderOf('zoe') >= 0);
  expect(news()).toEqual([]);
  cluster.move('zoe', [1, 2, 3]);
  expect(news()).toEqual([['max,zoe']]);
  cluster.move('ann', [1, 2, 3]);
  expect(news()).toEqual([['ann,max,zoe']]);
  reports.repeat();
  expect(news()).toEqual([['ann,max,zoe']]);
});
