// Ranks search results by phrases. Readers paste whole messages, with their own topic names and
// numbers in them, and mdBook alone would put first whichever section repeats one word most often.
{
  const index = window.elasticlunr.Index.prototype;
  const searchWords = index.search;
  const words = (text) => text.toLowerCase().match(/\w+/g) ?? [];

  // The largest number of consecutive words of the query that the text has in the same order.
  const longestPhrase = (query, text) => {
    const all = ` ${words(text).join(" ")} `;
    const has = (start, end) => all.includes(` ${query.slice(start, end).join(" ")} `);
    let longest = 0;
    for (let start = 0; start < query.length; start++) {
      while (start + longest < query.length && has(start, start + longest + 1)) longest++;
    }
    return longest;
  };

  index.search = function (query, options) {
    const results = searchWords.call(this, query, options).map((result) => {
      const { title, body } = this.documentStore.getDoc(result.ref);
      return { ...result, phrase: longestPhrase(words(query), `${title} ${body}`) };
    });
    return results.sort((a, b) => b.phrase - a.phrase || b.score - a.score);
  };
}
