/** The layers of src/, from the top. A folder may import from its own layer and from those below it. */
const LAYERS = [
  ['main\\.ts', 'cli/', 'proxy/'],
  ['features/', 'admin/', 'workers/', 'router/'],
  ['cluster/'],
  ['session/'],
  ['replication/'],
  ['catalog/', 'postgres/'],
  ['ports/'],
  ['commit/', 'consensus/', 'config/', 'upgrade/', 'sql/', 'wire/', 'runtime/'],
];
const pathOf = (layers) => `^src/(${layers.flat().join('|')})`;

/** The packages that a core may import, because they use no I/O, clock or random number. */
const PURE_PACKAGES = 'node_modules/tinyqueue/';

/**
 * The dependency rules of CONTRIBUTING.md. `npm run lint:dependencies` runs them, and also fails when no module was
 * read, which a version mismatch with the compiler would otherwise turn into success.
 *
 * @type {import('dependency-cruiser').IConfiguration}
 */
module.exports = {
  forbidden: [
    {
      name: 'no-cycles',
      comment: 'Merge modules that import each other, or move their shared part to a third module.',
      severity: 'error',
      from: {},
      to: { circular: true },
    },
    {
      name: 'core-is-pure',
      comment: 'A core does no I/O. It imports only types, other cores, and pure helpers in runtime, wire and gid.ts.',
      severity: 'error',
      from: { path: '^src/(features/)?[^/]+/core/' },
      to: {
        pathNot: [
          '^src/(features/)?[^/]+/core/',
          '^src/runtime/(ids|assert|errors|hybrid-clock)\\.ts$',
          '^src/commit/gid\\.ts$',
          PURE_PACKAGES,
          '^src/wire/(codes|backend-messages|frontend-fields|message-splitter|server-stream|router-messages)\\.ts$',
          '^src/wire/(frontend|statement-messages)\\.ts$',
        ],
        dependencyTypesNot: ['type-only'],
      },
    },
    {
      name: 'core-has-no-packages',
      comment: 'A core must not import even a type from net or pg, which would make I/O part of its interface.',
      severity: 'error',
      from: { path: '^src/(features/)?[^/]+/core/' },
      to: {
        dependencyTypes: ['core', 'npm', 'npm-dev', 'npm-optional', 'npm-peer', 'npm-unknown'],
        pathNot: PURE_PACKAGES,
      },
    },
    {
      name: 'leaves',
      comment: 'wire, sql and runtime import from no other folder, except runtime.',
      severity: 'error',
      from: { path: '^src/(wire|sql|runtime)/' },
      to: { path: '^src/', pathNot: ['^src/$1/', '^src/runtime/'] },
    },
    {
      name: 'admin-reads-interfaces',
      comment: 'Metrics and pages import only types from the parts that they show. proxy/ passes them the values.',
      severity: 'error',
      from: { path: '^src/admin/' },
      to: { path: '^src/', pathNot: ['^src/admin/', '^src/runtime/'], dependencyTypesNot: ['type-only'] },
    },
    ...LAYERS.slice(1).map((layer, above) => ({
      name: `no-upward-imports-from-${layer[0].slice(0, -1)}`,
      comment: 'A folder never imports from a layer above it, not even types.',
      severity: 'error',
      from: { path: pathOf([layer]) },
      to: { path: pathOf(LAYERS.slice(0, above + 1)) },
    })),
    {
      name: 'every-folder-has-a-layer',
      severity: 'error',
      from: {},
      to: { path: '^src/', pathNot: pathOf(LAYERS) },
    },
    {
      name: 'no-test-code-in-src',
      severity: 'error',
      from: { path: '^src/' },
      to: { path: ['^test/', '^bench/'] },
    },
    {
      name: 'no-undeclared-packages',
      comment: 'A package that is imported at run time must be installed with the program.',
      severity: 'error',
      from: { path: '^src/' },
      to: { dependencyTypes: ['npm-dev', 'npm-no-pkg', 'unknown'], dependencyTypesNot: ['type-only'] },
    },
    {
      name: 'resolvable',
      severity: 'error',
      from: { path: '^src/' },
      to: { couldNotResolve: true },
    },
  ],
  options: {
    doNotFollow: { path: 'node_modules' },
    tsConfig: { fileName: 'tsconfig.json' },
    tsPreCompilationDeps: true,
    enhancedResolveOptions: {
      exportsFields: ['exports'],
      conditionNames: ['import', 'require', 'node', 'default', 'types'],
    },
  },
};
