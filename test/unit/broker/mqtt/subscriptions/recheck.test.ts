import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { AclAuthorizer } from '../../../../../src/broker/auth/acl.js';
import { parseAcl } from '../../../../../src/broker/auth/acl-file.js';
import { type Authenticator, acceptAll } from '../../../../../src/common/plugin/plugin.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const ACL = `
topic #
user ann
topic read home/#
user ben
topic read ben/#
`;
const NARROW = ACL.replace('read home/#', 'read home/hall/#');
const NOTHING = ACL.replace('topic read home/#', '');
/** Rules are looked at once a second. */
const SOON_MS = 1100;
const FOREVER = 0xffff_ffff;

let authorizer: AclAuthorizer;
let broker: Broker;
let users: Set<string>;
let usersVersion: number;

function start(takesWider = false): void {
  users = new Set(['ann', 'ben']);
  usersVersion = 1;
  const authenticator: Authenticator = {
    ...acceptAll,
    get version() {
      return usersVersion;
    },
    isKnown: ({ user }) => user === '' || users.has(user),
  };
  authorizer = new AclAuthorizer(parseAcl(ACL, 'acl'), takesWider);
  broker = new Broker({ authorizer, authenticator, shards: 2 });
}
beforeEach(() => start());
afterEach(() => broker.close());

function rules(text: string): void {
  authorizer.replace(parseAcl(text, 'acl'));
  broker.advance(SOON_MS);
}

/** One message of each QoS to both places, live and from another thread. */
function publishAll(): void {
  const publisher = broker.connect({ shard: 1 });
  for (const topic of ['home/hall/a', 'home/safe'])
    for (const qos of [0, 1, 2] as const) publisher.publish(topic, `${topic} ${qos}`, { qos });
  publisher.disconnect();
}
const HALL = ['home/hall/a 0', 'home/hall/a 1', 'home/hall/a 2'];
const SAFE = ['home/safe 0', 'home/safe 1', 'home/safe 2'];

describe.each([
  ['a session', {}],
  ['a persistent session', { expiry: FOREVER }],
])('%s', (_, options) => {
  it('receives only the topics that it may now read through an earlier subscription', () => {
    const ann = broker.connect({ clientId: 'a', username: 'ann', ...options });
    ann.subscribe('home/#', { qos: 2 });
    publishAll();
    expect(ann.receive().sort()).toEqual([...HALL, ...SAFE]);
    rules(NARROW);
    publishAll();
    expect(ann.receive().sort()).toEqual(HALL);
    rules(NOTHING);
    publishAll();
    expect(ann.receive()).toEqual([]);
    rules(ACL);
    publishAll();
    expect(ann.receive().sort()).toEqual([...HALL, ...SAFE]);
  });

  it('does not receive messages that were queued when the permission was revoked', () => {
    const ann = broker.connect({
      clientId: 'a',
      username: 'ann',
      properties: { receiveMaximum: 1 },
      ...options,
    });
    ann.subscribe('home/#', { qos: 1 });
    const publisher = broker.connect();
    publisher.publish('home/hall', '1', { qos: 1 });
    publisher.publish('home/safe', '2', { qos: 1 });
    publisher.publish('home/hall/b', '3', { qos: 1 });
    rules(NARROW);
    expect(ann.receive()).toEqual(['1', '3']);
  });
});

describe('a resumed session', () => {
  const back = (username: string) =>
    broker.connect({ clientId: 'a', username, clean: false, expiry: FOREVER });

  it('delivers only the topics that the client may now read', () => {
    const ann = back('ann');
    ann.subscribe('home/#', { qos: 2 });
    ann.disconnect();
    publishAll();
    rules(NARROW);
    const again = back('ann');
    expect(again.connack.sessionPresent).toBe(true);
    expect(again.receive().sort()).toEqual(HALL.slice(1));
    publishAll();
    expect(again.receive().sort()).toEqual(HALL);
  });

  it('delivers nothing to another user that this user may not read', () => {
    const ann = back('ann');
    ann.subscribe(['home/#', '$share/g/home/#'], { qos: 1 });
    ann.disconnect();
    publishAll();
    const ben = back('ben');
    publishAll();
    expect(ben.receive()).toEqual([]);
    expect(ben.subscribe('ben/#')).toEqual([0]);
    broker.connect().publish('ben/x', 'his');
    expect(ben.receive()).toEqual(['his']);
  });
});

describe('a member of a shared group', () => {
  it('leaves it when it may not read everything, and others get all', () => {
    const ann = broker.connect({ clientId: 'a', username: 'ann', expiry: FOREVER });
    ann.subscribe('$share/g/home/#', { qos: 1 });
    const other = broker.connect({ clientId: 'o' });
    other.subscribe('$share/g/home/#', { qos: 1 });
    rules(NARROW);
    publishAll();
    expect(ann.receive()).toEqual([]);
    expect(other.receive().sort()).toEqual([...HALL, ...SAFE]);
  });
});

describe('a user who is taken out of the file', () => {
  it('is disconnected, and nobody else', () => {
    const [ann, ben, anonymous] = ['ann', 'ben', undefined].map(username =>
      broker.connect({ clientId: `c-${username}`, ...(username === undefined ? {} : { username }) }),
    );
    users.delete('ann');
    usersVersion++;
    broker.advance(SOON_MS);
    ann!.take('disconnect', { reasonCode: 0x87 });
    expect([ann!.closed, ben!.closed, anonymous!.closed]).toEqual([true, false, false]);
  });
});

describe('a subscription that is wider than the permissions', () => {
  it('is refused or, as in mosquitto, delivers only the permitted topics', { tags: 'long' }, () => {
    expect(broker.connect({ username: 'ann' }).subscribe('#')).toEqual([0x87]);
    broker.close();
    start(true);
    const ann = broker.connect({ username: 'ann' });
    expect(ann.subscribe('#', { qos: 2 })).toEqual([2]);
    expect(ann.subscribe('$share/g/#')).toEqual([0x87]);
    const publisher = broker.connect({ shard: 1 });
    publisher.publish('home/kept', 'kept', { retain: true });
    publisher.publish('ben/kept', 'not hers', { retain: true });
    publisher.publish('ben/x', 'not hers', { qos: 2 });
    publishAll();
    expect(ann.receive().sort()).toEqual([...HALL, ...SAFE, 'kept'].sort());
    const later = broker.connect({ username: 'ann', clientId: 'later' });
    later.subscribe('+/kept', { qos: 1 });
    expect(later.receive()).toEqual(['kept']);
  });
});
