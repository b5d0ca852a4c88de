/** The style sheet of the status page. The layout is designed for a phone; wider screens get more columns. */
export const STYLE = `
:root {
  color-scheme: light dark;
  --back: #fff; --text: #1b1f24; --dim: #59636e; --line: #d0d7de; --card: #f6f8fa;
  --good: #1a7f45; --bad: #b3261e; --soso: #8a5a00;
  --c0: #0b62c4; --c1: #b3470c; --c2: #1a7f45; --c3: #8a3fb0; --c4: #8a6100; --c5: #c2255c; --c6: #4a5560;
}
@media (prefers-color-scheme: dark) {
  :root {
    --back: #14171a; --text: #e6e8ea; --dim: #a0a8b0; --line: #3a4148; --card: #1d2125;
    --good: #5fd08d; --bad: #ff8f85; --soso: #f0b44c;
    --c0: #6cb0ff; --c1: #ff9d66; --c2: #5fd08d; --c3: #cf9af0; --c4: #e9c04a; --c5: #ff85a8; --c6: #aab4be;
  }
}
* { box-sizing: border-box }
body { background: var(--back); color: var(--text); font: 16px/1.45 system-ui, sans-serif; margin: 0 auto;
  max-width: 70rem; padding: .75rem }
h1 { font-size: 1rem; font-weight: 600; margin: 0; color: var(--dim) }
h2 { font-size: 1.05rem; margin: 1.75rem 0 .5rem }
p { margin: .4rem 0 } p:empty { display: none }
ul, ol { margin: 0; padding: 0; list-style: none }
#verdict { border-left: .4rem solid var(--dim); background: var(--card); padding: .6rem .8rem; margin: .5rem 0 }
#verdict.good { border-color: var(--good) }
#verdict.bad { border-color: var(--bad) }
#verdict.soso { border-color: var(--soso) }
#reasons::first-letter { text-transform: uppercase }
#state { font-size: 1.4rem; font-weight: 650; line-height: 1.2; margin: 0 }
.good #state { color: var(--good) } .bad #state { color: var(--bad) } .soso #state { color: var(--soso) }
#advice { list-style: decimal; padding-left: 1.3rem } #advice li { margin: .7rem 0; overflow-wrap: anywhere }
#advice .critical strong { color: var(--bad) } #advice .warning strong { color: var(--soso) }
#advice p { margin: .1rem 0 .3rem } #advice small { color: var(--dim) }
#advice code { display: block; background: var(--card); padding: .3rem .5rem; user-select: all }
table { border-collapse: collapse; width: 100% }
th, td { text-align: left; padding: .4rem .6rem .4rem 0; border-bottom: 1px solid var(--line);
  vertical-align: top; overflow-wrap: break-word }
td:last-child { overflow-wrap: anywhere } td small, th small { display: block; font-weight: 400; color: var(--dim) }
thead th { font-weight: 500; color: var(--dim); font-size: .875rem; overflow-wrap: normal }
tbody th { font-weight: 600 }
td.good { color: var(--good) } td.bad { color: var(--bad) } td.soso { color: var(--soso) }
.list li { padding: .4rem 0; border-bottom: 1px solid var(--line); overflow-wrap: anywhere }
.list small { color: var(--dim); display: block; font-size: .875rem }
#plots { display: grid; gap: .75rem; grid-template-columns: repeat(auto-fit, minmax(min(100%, 24rem), 1fr)) }
figure { margin: 0; padding: .6rem; background: var(--card); min-width: 0 }
figcaption { font-weight: 600; font-size: .95rem }
.scale { display: flex; justify-content: space-between; color: var(--dim); font-size: .8rem }
figure svg { display: block; width: 100%; height: 5.5rem; border: solid var(--line); border-width: 1px 0 }
path { fill: none; stroke-width: 2; stroke-linecap: round; stroke-linejoin: round; vector-effect: non-scaling-stroke }
.legend { display: flex; flex-wrap: wrap; gap: .1rem 1rem; font-size: .875rem; font-variant-numeric: tabular-nums }
.legend li::before { content: ''; display: inline-block; width: .8rem; height: .2rem; margin-right: .35rem;
  vertical-align: middle; background: currentColor }
.c0 { color: var(--c0); stroke: var(--c0) }
.c1 { color: var(--c1); stroke: var(--c1) }
.c2 { color: var(--c2); stroke: var(--c2) }
.c3 { color: var(--c3); stroke: var(--c3) }
.c4 { color: var(--c4); stroke: var(--c4) }
.c5 { color: var(--c5); stroke: var(--c5) }
.c6 { color: var(--c6); stroke: var(--c6) }
.old main { opacity: .55 }
@media (max-width: 40rem) { .more { display: none } table { font-size: .9rem } }
`;
