import { edit, type Mutation } from '../mutation.js';

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'repeat-undoes-will',
    about: 'every topic is taken for that of one device',
    scenario: 'programs-node',
    edits: [
      edit(
        'src/broker/mqtt/dispatch/retains',
        'isDeviceTopic: this.isDeviceTopic(topic!.name)',
        'isDeviceTopic: true',
      ),
    ],
  },
];
