/** The last link of the chain of rights. Like a server, it must be asked, and it answers about whole filters. */
export const hooks = {
  authorizer: {
    mayPublish: () => true,
    maySubscribe: () => true,
    decide: async ({ user }, _action, topic) => user === 'x' && (topic.startsWith('b/') || topic === 'w/y'),
  },
};
