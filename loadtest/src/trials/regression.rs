//! Simple linear regression by least squares.

/// `y = intercept + slope * x`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RegressionLine {
    pub intercept: f64,
    pub slope: f64,
}

impl RegressionLine {
    /// Returns `None` if there are fewer than two distinct `x` values.
    #[expect(clippy::cast_precision_loss, reason = "a few points")]
    pub fn fit(points: &[(f64, f64)]) -> Option<Self> {
        let count = points.len() as f64;
        let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / count;
        let mean_y = points.iter().map(|(_, y)| y).sum::<f64>() / count;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for (x, y) in points {
            covariance += (x - mean_x) * (y - mean_y);
            variance += (x - mean_x).powi(2);
        }
        // The variance is zero if there are no points or all have the same `x`.
        (variance > 0.0).then(|| {
            let slope = covariance / variance;
            Self {
                intercept: mean_y - slope * mean_x,
                slope,
            }
        })
    }

    pub fn predict(&self, x: f64) -> f64 {
        self.intercept + self.slope * x
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fit_needs_two_distinct_x_values() {
        assert_eq!(RegressionLine::fit(&[]), None);
        assert_eq!(RegressionLine::fit(&[(1.0, 2.0), (1.0, 3.0)]), None);
        let line = RegressionLine::fit(&[(0.0, 1.0), (2.0, 5.0), (4.0, 9.0)]).unwrap();
        assert!((line.predict(3.0) - 7.0).abs() < 1e-9 && (line.intercept - 1.0).abs() < 1e-9);
    }
}
