import tseslint from 'typescript-eslint';

const SPREAD_LITERAL = {
  selector: 'ObjectExpression > SpreadElement > ObjectExpression',
  message: 'Write the properties directly: a spread object is not checked for excess properties.',
};

export default tseslint.config(
  { ignores: ['dist/', 'node_modules/', 'coverage/', 'pgmm-dev/'] },
  {
    files: ['**/*.ts', 'src/**/*.js'],
    extends: [tseslint.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: {
      eqeqeq: 'error',
      'no-console': 'error',
      'no-restricted-syntax': ['error', SPREAD_LITERAL],
      '@typescript-eslint/consistent-type-imports': ['error', { fixStyle: 'separate-type-imports' }],
      '@typescript-eslint/switch-exhaustiveness-check': [
        'error',
        { considerDefaultExhaustiveForUnions: true, requireDefaultForNonUnion: true },
      ],
      // Numbers, bigints and their branded types print well in messages. Objects and undefined are not allowed.
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true, allowBoolean: true }],
      // `while (true)` with one exit inside is clearer than a condition that repeats the exit.
      '@typescript-eslint/no-unnecessary-condition': [
        'error',
        { allowConstantLoopConditions: 'only-allowed-literals' },
      ],
      // Allow `() => f()` as a listener, and `return f();` as an early exit from a void function.
      '@typescript-eslint/no-confusing-void-expression': [
        'error',
        { ignoreArrowShorthand: true, ignoreVoidReturningFunctions: true },
      ],
      // Allow `!` on an element after a length check, from which the compiler cannot infer that the element exists.
      '@typescript-eslint/no-non-null-assertion': 'off',
      // An unused name that the signature demands starts with an underscore.
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
    },
  },
  {
    // The cores are pure: time and randomness are inputs.
    files: ['src/**/core/**/*.ts'],
    rules: {
      'no-restricted-globals': [
        'error',
        ...['Date', 'performance', 'process', 'crypto', 'fetch', 'console', 'Buffer'].map((name) => ({
          name,
          message: 'A core takes time, randomness and bytes as inputs.',
        })),
        ...['setTimeout', 'setInterval', 'setImmediate', 'queueMicrotask'].map((name) => ({
          name,
          message: 'A core has no timers: time is an event.',
        })),
      ],
      'no-restricted-properties': [
        'error',
        { object: 'Math', property: 'random', message: 'A core takes randomness as an input.' },
      ],
    },
  },
  {
    // The status page's scripts share one scope. Importing the server's types also declares Node.js's globals.
    files: ['src/admin/page/browser/*.js'],
    languageOptions: { sourceType: 'script' },
    rules: { 'no-restricted-globals': ['error', 'Buffer', 'global', 'process', 'require', 'setImmediate'] },
  },
  {
    // Commands, tests and benchmarks print their results to the console.
    files: ['src/cli/**/*.ts', 'src/main.ts', 'test/**/*.ts', 'bench/**/*.ts'],
    rules: { 'no-console': 'off' },
  },
  {
    // A test double is often async only because its interface requires that.
    files: ['test/**/*.ts', 'bench/**/*.ts'],
    rules: { '@typescript-eslint/require-await': 'off' },
  },
  {
    files: ['test/**/*.ts'],
    rules: {
      'no-restricted-syntax': [
        'error',
        SPREAD_LITERAL,
        {
          selector:
            'CallExpression[arguments.length=0][callee.property.name=toThrow][callee.object.property.name!=not]',
          message: 'Name the expected error: any other, even a bug in the test, would pass too.',
        },
      ],
    },
  },
);
