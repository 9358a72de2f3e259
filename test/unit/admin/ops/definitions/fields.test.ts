import { expect, it } from 'vitest';
import { allFields } from '../../../../../src/admin/ops/definitions/fields.js';

it('the fields of a form have the checks of the schema, and only the keys of their kind', () => {
  const { bridge, login, rights } = allFields();
  expect(bridge.mqtt.find(({ key }) => key === 'inflightMax')).toMatchObject({
    type: 'integer',
    min: 1,
    max: 65_535,
    default: '100',
  });
  expect(bridge.mqtt.find(({ key }) => key === 'version')?.choices).toEqual(['5', '3.1.1']);
  expect(bridge.postgres.filter(({ isRequired }) => isRequired).map(({ key }) => key)).toEqual([
    'url',
    'topics',
  ]);
  expect(bridge.postgres.filter(({ key }) => /^(table|gzip|clientId|caFile)$/.test(key))).toMatchObject([
    { key: 'table' },
  ]);
  expect([Object.keys(login), Object.keys(rights)]).toEqual([
    ['certificate', 'users', 'jwt', 'http', 'postgres'],
    ['rules', 'http', 'postgres'],
  ]);
});
