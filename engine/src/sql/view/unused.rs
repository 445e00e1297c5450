//! Removes the WITH queries that nothing reads.
//!
//! A view's definition has the columns of only those tables that it scans. So its text must name no other table.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Query, VisitorMut};

use crate::sql::parser::fold;
use crate::sql::visit::{folded_name, visit_mut, visit_relations};

pub(super) fn remove_unused(query: &mut Query) {
    visit_mut(query, &mut Unused);
}

struct Unused;

impl VisitorMut for Unused {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let Some(mut with) = query.with.take() else { return ControlFlow::Continue(()) };

        // A WITH query is visible to the later ones and to the body.
        let mut read = relations(query);
        for defined in std::mem::take(&mut with.cte_tables).into_iter().rev() {
            if read.remove(&fold(&defined.alias.name)) {
                read.extend(relations(&defined.query));
                with.cte_tables.insert(0, defined);
            }
        }
        if !with.cte_tables.is_empty() {
            query.with = Some(with);
        }
        ControlFlow::Continue(())
    }
}

fn relations(query: &Query) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let _ = visit_relations(query, |name| {
        names.insert(folded_name(name));
        ControlFlow::Continue(())
    });
    names
}
