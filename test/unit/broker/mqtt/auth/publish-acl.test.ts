/** A session decides on many similar topics with one filter. That must never allow a topic that its rules deny. */

import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { AclAuthorizer } from '../../../../../src/broker/auth/acl.js';
import { parseAcl } from '../../../../../src/broker/auth/acl-file.js';
import { RightsChain } from '../../../../../src/broker/auth/chain/rights-chain.js';
import {
  aclFileRights,
  defaultRights,
  loginRights,
  pluginRights,
} from '../../../../../src/broker/auth/chain/rights-sources.js';
import { StoredRules } from '../../../../../src/broker/auth/chain/stored-rules.js';
import { PublishAcl } from '../../../../../src/broker/mqtt/auth/publish-acl.js';
import { permitAll } from '../../../../../src/common/plugin/plugin.js';
import { cases } from '../../../../support/seed.js';

const levels = (...names) => fc.array(fc.constantFrom(...names), { minLength: 1, maxLength: 2 });
const first = fc.constantFrom('a', 'a', 'a', '$b');
const topic = fc.tuple(first, levels('x', 'y', 'ü', '')).map(parts => parts.flat().join('/'));
const filter = fc
  .tuple(fc.oneof(first, fc.constant('+')), levels('x', 'y', '+', '+'), fc.constantFrom([], [], ['#']))
  .map(parts => parts.flat().join('/'));
const rules = fc.array(
  fc.record(
    {
      permission: fc.constantFrom('allow', 'allow', 'deny'),
      action: fc.constantFrom('publish', 'all', 'subscribe'),
      topic: fc.oneof(
        filter,
        filter,
        fc.oneof(topic, filter).map(text => `eq ${text}`),
      ),
      qos: fc.constant([1]),
      retain: fc.boolean(),
    },
    { requiredKeys: ['permission', 'action', 'topic'] },
  ),
  { maxLength: 4 },
);
const line = fc.tuple(fc.constantFrom('write', 'readwrite', 'read', 'deny'), filter);
const world = fc.record({
  lines: fc.array(line, { maxLength: 4 }),
  own: rules,
  common: rules,
  login: fc.option(rules, { nil: undefined }),
  deniesUnmatched: fc.boolean(),
  sources: fc.shuffledSubarray(['file', 'stored', 'default', 'alone', 'login', 'plugin'], { maxLength: 3 }),
});
const message = fc.tuple(topic, fc.constantFrom(0, 1, 1, 1), fc.constantFrom(false, false, false, true));

function authorizerOf({ lines, own, common, deniesUnmatched, sources }) {
  const file = new AclAuthorizer(parseAcl(lines.map(one => `topic ${one.join(' ')}`).join('\n'), 'acl'));
  const stored = new StoredRules();
  stored.set({ tenant: 't', kind: 'all', name: '' }, own);
  stored.set({ tenant: '', kind: 'all', name: '' }, common);
  stored.setDeniesUnmatched('t', deniesUnmatched);
  const plugin = { ...permitAll, mayPublish: (_, name) => !name.includes('y') };
  const all = {
    file: aclFileRights(file),
    stored,
    default: defaultRights(stored, false),
    alone: defaultRights(stored, true),
    login: loginRights(false),
    plugin: pluginRights(plugin, 'deny'),
  };
  const chain = sources.map(name => ({ name, rights: all[name] }));
  return chain.length === 0 ? file : new RightsChain(chain, false);
}

it('a session allows exactly the topics that its authorizer allows', async () => {
  let filters = 0;
  const agrees = fc.property(
    world,
    fc.array(message, { minLength: 30, maxLength: 30 }),
    (drawn, messages) => {
      const identity = {
        tenant: 't',
        clientId: 'c',
        user: '',
        attributes: {},
        grant: { rules: drawn.login, peer: {} },
      };
      const authorizer = authorizerOf(drawn);
      const acl = new PublishAcl();
      for (const [name, qos, retain] of messages) {
        const bytes = Buffer.from(`..${name}/..`);
        const isAllowed = acl.mayPublishTo(authorizer, identity, bytes, 2, bytes.length - 3, qos, retain);
        expect(isAllowed, name).toBe(authorizer.mayPublish(identity, name, qos, retain));
      }
      if (acl.filter !== null) filters++;
    },
  );
  await fc.assert(agrees, { numRuns: cases(1500) });
  expect(filters).toBeGreaterThan(cases(1500) / 10);
});

it('a gateway asks about two of its topics, and again when the rules change', () => {
  const file = new AclAuthorizer(parseAcl('pattern write gateways/%c/+/data', 'acl'));
  const identity = { tenant: 't', clientId: 'g1', user: '', attributes: {} };
  const asked = [];
  const mayPublish = file.mayPublish.bind(file);
  file.mayPublish = (who, name) => asked.push(name) > 0 && mayPublish(who, name);
  const acl = new PublishAcl();
  const publish = sensor => acl.mayPublish(file, identity, `gateways/g1/${sensor}/data`, 1, false);
  for (let sensor = 0; sensor < 5000; sensor++) expect(publish(sensor)).toBe(true);
  expect(asked).toHaveLength(2);
  file.replace(parseAcl('pattern write gateways/%c/+/data\npattern deny gateways/+/17/#', 'acl'));
  expect([16, 18, 17].map(publish)).toEqual([true, true, false]);
});
